/** Makes docs/reference/library.md and the pages in docs/reference/library from the output of `deno doc --json`. */
import { readFileSync } from "node:fs";
import { posix } from "node:path";
import { fileURLToPath } from "node:url";
import { escaped } from "./cli_reference.ts";
import { deno } from "./deno.ts";
import { entryFiles, entryPoints } from "./entries.ts";
import { type Declaration, type Member, membersOf, referencesIn, type Type, TypeText } from "./type_text.ts";
import { wrapMarkdown } from "./markdown.ts";

interface Subject {
  readonly title: string;
  readonly page: string;
  /** The files that declare its types, in the order in which the page shows them. */
  readonly sources: readonly string[];
}

const index = "docs/reference/library.md";
/** What each entry point is for. */
const purposes: Readonly<Record<string, string>> = {
  "client.ts": "the client, for any environment with `fetch`",
  "mod.ts": "the same, and embedded nodes",
  "browser.ts": "the client for web pages, which loads some code on first use",
  "server.ts": "the HTTP API as a part of your own server",
  "mirror.ts": "a copy of a key range in your own sink",
  "sqlite.ts": "SQLite as the store of a mirror or a state machine",
  "state-machine.ts": "replicated, partitioned state machines",
};
const subjectOf = (title: string, name: string, sources: readonly string[]): Subject => ({
  title,
  page: `docs/reference/library/${name}.md`,
  sources,
});
const subjects: readonly Subject[] = [
  subjectOf("Connections, common options and errors", "client", [
    "client.ts",
    "browser.ts",
    "services/api.ts",
    "edge/library/handle.ts",
    "edge/client/remote.ts",
    "edge/client/token.ts",
    "services/api/common.ts",
    "core/errors.ts",
    "core/reasons.ts",
    "edge/version.ts",
    "edge/requests/send.ts",
    "edge/runtime.ts",
  ]),
  subjectOf("Keys, watches and locks", "keys", [
    "services/api/kv.ts",
    "services/api/purge.ts",
    "services/api/revert.ts",
  ]),
  subjectOf("Mirrors", "mirrors", ["mirror.ts", "edge/mirror/api.ts"]),
  subjectOf("Transactions", "transactions", ["services/api/txn.ts"]),
  subjectOf("Logs and queues", "logs", [
    "services/api/log.ts",
    "services/api/queue.ts",
    "services/api/replay.ts",
    "services/api/job_listing.ts",
    "services/api/jobs.ts",
  ]),
  subjectOf("Tenants", "tenants", [
    "services/api/placement.ts",
    "services/api/erasure.ts",
    "services/api/inventory.ts",
    "services/api/erase.ts",
    "services/api/quota.ts",
  ]),
  subjectOf("State machines", "state-machines", [
    "state-machine.ts",
    "edge/state_machine/api.ts",
    "edge/state_machine/check_restore.ts",
    "edge/state_machine/status.ts",
  ]),
  subjectOf("SQLite", "sqlite", ["sqlite.ts", "edge/sqlite/api.ts"]),
  subjectOf("Administration and status", "admin", [
    "edge/admin/api.ts",
    "edge/admin/types/arguments.ts",
    "edge/admin/types/config.ts",
    "edge/admin/types/results.ts",
    "edge/admin/results.ts",
    "edge/admin/types/credentials.ts",
    "edge/security/credentials/record.ts",
    "edge/security/credentials/grants.ts",
    "services/api/status.ts",
    "edge/health/event.ts",
    "edge/network/link/keys/joins.ts",
    "edge/network/link/link.ts",
    "core/view.ts",
  ]),
  subjectOf("Embedded nodes and servers", "embedding", [
    "edge/open.ts",
    "edge/node/options.ts",
    "edge/node_keys.ts",
    "edge/mount.ts",
    "edge/cluster/regions/input.ts",
    "edge/cluster/document/policy.ts",
    "core/topology.ts",
    "core/node.ts",
    "core/ids.ts",
    "edge/cluster/document/document.ts",
    "edge/config.ts",
    "edge/config/backup.ts",
    "edge/config/read.ts",
    "edge/config/store.ts",
    "edge/storage/checkpoints/limits.ts",
  ]),
];

/** Interfaces whose methods get a section each, and the variable by which examples call them. */
const handles: Readonly<Record<string, string>> = {
  Carillon: "carillon",
  Kv: "kv",
  Txn: "txn",
  Transaction: "tx",
  Log: "log",
  JobLog: "log",
  Queue: "log",
  Worker: "worker",
  Consumer: "consumer",
  Placement: "carillon",
  Erasing: "carillon",
  PrefixErasing: "carillon",
  Inventory: "carillon",
  Admin: "admin",
};

/** A function, class, constant or type. */
interface Item {
  readonly name: string;
  readonly subject: Subject;
  /** Several for a function with overloads. */
  readonly declarations: readonly Declaration[];
  /** The entry points that export it. None for a type that is only a part of others. */
  readonly entries: Set<string>;
}

interface Documented {
  readonly nodes: Record<string, { readonly symbols: { name: string; declarations: Declaration[] }[] }>;
}

/** The pages, by their paths in the checkout. Throws for a public type whose file is in no subject. */
export async function libraryReference(): Promise<Map<string, string>> {
  const items = await publicItems();
  const pages = new Map([[index, wrapMarkdown(indexPage(items))]]);
  for (const subject of subjects) pages.set(subject.page, wrapMarkdown(subjectPage(subject, items)));
  return pages;
}

/** The exports, and all types that they refer to. */
async function publicItems(): Promise<Item[]> {
  const files = [...new Set([...entryFiles, ...subjects.flatMap(({ sources }) => sources)])];
  const { nodes } = JSON.parse(await deno(["doc", "--json", "--private", ...files])) as Documented;
  const symbolsOf = (path: string) => Object.entries(nodes).find(([url]) => isFile(url, path))![1].symbols;
  const declared = subjects.flatMap((subject) =>
    subject.sources.flatMap((source) =>
      symbolsOf(source).flatMap(({ name, declarations: all }): Item[] => {
        const own = all.filter(({ kind, location }) =>
          kind !== "reference" && isFile(location.filename, source)
        );
        // A schema shares its name with a type, and an inferred type with its interface.
        const shown = own.length > 1
          ? own.filter(({ kind, def }) => kind !== "variable" && !def.hasBody)
          : own;
        const isShown = shown.length > 0 && !referencesIn(shown).includes("Static");
        return isShown ? [{ name, subject, declarations: shown, entries: new Set() }] : [];
      }).sort((a, b) => rank(a) - rank(b) || a.name.localeCompare(b.name, "en"))
    )
  );
  const wanted = new Set<Item>();
  for (const entry of entryFiles) {
    for (const { name, declarations: [first] } of symbolsOf(entry)) {
      if (first!.declarationKind !== "export") continue;
      const { filename } = first!.def.target ?? first!.location;
      const all = declared.filter((item) => item.name === name);
      const item = all.find((one) => one.declarations[0]!.location.filename === filename) ?? all[0];
      if (item === undefined) throw unplaced(name, entry);
      item.entries.add(entry);
      wanted.add(item);
    }
  }
  // The loop also goes over what is added meanwhile.
  for (const item of wanted) {
    for (const name of referencesIn(item.declarations)) {
      const target = find(declared, name, item);
      if (target === undefined) throw unplaced(name, item.name);
      if (!isComputation(target)) wanted.add(target);
    }
  }
  return declared.filter((item) => wanted.has(item));
}

/** A private type that only computes another, such as the types of a transaction's results. It tells a reader nothing. */
function isComputation({ declarations }: Item): boolean {
  return declarations[0]!.declarationKind !== "export" &&
    /"kind":"conditional"|"callSignatures"/.test(JSON.stringify(declarations));
}

const checkout = new URL("..", import.meta.url);
const isFile = (url: string, path: string): boolean => url === new URL(path, checkout).href;

/** What a reader looks for comes first: functions, then interfaces with methods. */
function rank({ name, declarations }: Item): number {
  return declarations[0]!.kind === "function"
    ? 0
    : name in handles
    ? 1 + Object.keys(handles).indexOf(name) / 10
    : 2;
}

/** A name means the type in the same file, or else an exported one. */
function find(items: readonly Item[], name: string, from: Item): Item | undefined {
  const fileOf = (item: Item): string => item.declarations[0]!.location.filename;
  const all = items.filter((item) => item.name === name);
  return all.find((item) => fileOf(item) === fileOf(from)) ??
    all.find((item) => item.declarations[0]!.declarationKind === "export");
}

function unplaced(name: string, user: string): Error {
  return new Error(
    `Cannot document ${name}, which ${user} needs: add its file to a subject in tools/library_reference.ts`,
  );
}

function methodsOf({ name, declarations }: Item): Map<string, Member[]> {
  if (!(name in handles)) return new Map();
  const { methods = [], properties = [] } = declarations[0]!.def;
  const all = [...methods, ...properties.flatMap((field) => operationOf(field) ?? [])];
  all.sort((a, b) => a.location.line - b.location.line);
  return Map.groupBy(all, (method) => `${handles[name]}.${method.name}`);
}

/**
 * An operation of `Txn` is a field of the type `Adds<this, [key: Key], …>`, which is called like a method. `deno doc` omits
 * the labels of a tuple, so they are read from the source.
 */
function operationOf(field: Member): Member | undefined {
  const { tsType, location, ...rest } = field;
  const tuple = tsType?.kind === "typeRef" && tsType.value.typeName === "Adds"
    ? tsType.value.typeParams![1]
    : undefined;
  if (tuple?.kind !== "tuple") return;
  const source = readFileSync(new URL(location.filename), "utf8").split("\n").slice(location.line).join(" ");
  const labels = [...source.slice(0, source.indexOf(">;")).matchAll(/[[,]\s*(\w+)(\??): /g)];
  if (labels.length !== tuple.value.length) throw new Error(`Cannot name the arguments of ${field.name}`);
  const params = labels.map(([, name, mark], at) => ({
    kind: "identifier",
    name: name!,
    optional: mark === "?",
    tsType: tuple.value[at]!,
  }));
  return { ...rest, location, params, returnType: { kind: "this" } };
}

/** As GitHub makes them. Names that differ only in case, such as `Version` and `version`, are numbered. */
function anchorOf(items: readonly Item[], item: Item, heading: string = item.name): string {
  const slug = (text: string): string => text.toLowerCase().replace(/[^\w -]/g, "");
  const headings = items.filter(({ subject }) => subject === item.subject)
    .flatMap((one) => [one.name, ...methodsOf(one).keys()].map((text) => ({ one, text })))
    .filter(({ text }) => slug(text) === slug(heading));
  const count = headings.findIndex(({ one, text }) => one === item && text === heading);
  return `#${slug(heading)}${count === 0 ? "" : `-${count}`}`;
}

function linkTo(items: readonly Item[], item: Item, page: string, heading: string = item.name): string {
  const file = item.subject.page === page ? "" : posix.relative(posix.dirname(page), item.subject.page);
  return `[${escaped(heading)}](${file}${anchorOf(items, item, heading)})`;
}

const generated = "<!-- Written by `npm run reference`: change the types and their comments instead. -->";

/** The calls of a subject, and its other exports. */
function contents(items: readonly Item[], subject: Subject, page: string): string {
  const own = items.filter((item) => item.subject === subject && item.entries.size > 0);
  const isFunction = ({ declarations }: Item): boolean => declarations[0]!.kind === "function";
  const links = (some: readonly Item[]): string[] => some.map((item) => linkTo(items, item, page));
  const rows: [title: string, links: string[]][] = [
    ["Functions", links(own.filter(isFunction))],
    ...own.map((item): [string, string[]] => [
      item.name,
      [...methodsOf(item).keys()].map((heading) => linkTo(items, item, page, heading)),
    ]),
    [
      "Types",
      links(own.filter((item) => !isFunction(item)).sort((a, b) => a.name.localeCompare(b.name, "en"))),
    ],
  ];
  return rows.filter(([, links]) => links.length > 0).map(([title, links]) =>
    `- **${title}:** ${links.join(" · ")}`
  )
    .join("\n");
}

function indexPage(items: readonly Item[]): string {
  const blocks = [
    "# Library reference",
    generated,
    "Every function and type of the library, with its fields. [The library](../building/library.md) is the guide to it.",
    [
      "| Import from | Exports |",
      "| --- | --- |",
      ...Object.entries(purposes).map(([file, purpose]) => `| \`${specifierOf(file)}\` | ${purpose} |`),
    ].join("\n"),
    "A field or argument with `?` is optional. Fields are read-only, and names that end in `Ms` are in milliseconds.",
    ...subjects.flatMap((subject) => [
      `## [${subject.title}](library/${posix.basename(subject.page)})`,
      contents(items, subject, index),
    ]),
  ];
  return `${blocks.join("\n\n")}\n`;
}

function subjectPage(subject: Subject, items: readonly Item[]): string {
  const blocks = [
    `# ${subject.title}`,
    generated,
    "Part of the [library reference](../library.md).",
    contents(items, subject, subject.page),
    ...items.filter((item) => item.subject === subject).flatMap((item) => sectionOf(item, items)),
  ];
  return `${blocks.filter((block) => block !== "").join("\n\n")}\n`;
}

function sectionOf(item: Item, items: readonly Item[]): string[] {
  const { name, declarations, subject } = item;
  const text = new TypeText((name) => {
    const target = find(items, name, item);
    return target && linkTo(items, target, subject.page);
  });
  const { kind, def, jsDoc } = declarations[0]!;
  const head = [`## ${name}`, importNote(item)];
  if (kind === "function") {
    return [
      ...head,
      ...declarations.flatMap(({ def, jsDoc, location }) =>
        text.call(name, { ...def, name, location, ...jsDoc && { jsDoc } })
      ),
    ];
  }
  const methods = methodsOf(item);
  const inherited = (def.extends instanceof Array ? def.extends : []).map((type) => {
    const fields = inheritedFields(items, item, type);
    return `Extends ${text.of(type)}${
      fields.length === 0 ? "" : `: ${fields.map((field) => `\`${field}\``).join(", ")}`
    }.`;
  });
  return [
    ...head,
    text.comment(jsDoc),
    ...typeof def.extends === "string" ? [`A class that extends ${def.extends}.`] : inherited,
    ...(def.constructors ?? []).flatMap((constructor) => text.call(`new ${name}`, constructor)),
    ...kind === "variable" ? ["A constant."] : def.tsType ? text.alias(def.tsType) : [],
    ...constantsIn(declarations[0]!),
    text.table(
      methods.size > 0 ? (def.properties ?? []).filter((field) => !operationOf(field)) : membersOf(def),
    ),
    ...[...methods].flatMap(([heading, overloads]) => [
      `### ${heading}`,
      ...overloads.flatMap((method) => text.call(heading, method)),
    ]),
  ];
}

/** The names of an interface's fields and methods, with those that it inherits. None for a type such as `Omit<…>`. */
function inheritedFields(items: readonly Item[], from: Item, base: Type): string[] {
  const item = base.kind === "typeRef" ? find(items, base.value.typeName, from) : undefined;
  if (item === undefined || item.name in handles) return [];
  const { def } = item.declarations[0]!;
  const further = (def.extends instanceof Array ? def.extends : []).flatMap((type) =>
    inheritedFields(items, item, type)
  );
  return [...new Set([...membersOf(def).map((member) => member.name), ...further])];
}

/** The values of the constants from which a type is derived, such as the error codes. */
function constantsIn({ def, location }: Declaration): string[] {
  const queries = JSON.stringify(def.tsType ?? {}).matchAll(/"kind":"typeQuery","value":"(\w+)"/g);
  return Array.from(queries, ([, name]) => {
    const value: unknown = import.meta.require(fileURLToPath(location.filename))[name!];
    if (value === undefined) throw new Error(`Cannot show ${name}: ${location.filename} does not export it`);
    return `\`${name}\` is \`${JSON.stringify(value).replace(/[,:]/g, "$& ")}\`.`;
  });
}

function importNote({ entries }: Item): string {
  if (entries.size === 0) return "_Not exported by name._";
  if (entries.has("mod.ts") && entries.has("client.ts")) return "";
  return `_From \`${specifierOf([...entries][0]!)}\`._`;
}

function specifierOf(file: string): string {
  return entryPoints.find((entry) => entry.file === file)!.specifier;
}
