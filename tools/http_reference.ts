/** Makes docs/reference/routes.md from the declarations of the routes, which also give /openapi.json. */
import { problems } from "../edge/formats/problems.ts";
import { guarded, streaming, writing } from "../edge/protocols/http/api/failures.ts";
import type { Answer, Failure, Parameter, Parameters, Schema } from "../edge/protocols/http/api/operation.ts";
import * as parameter from "../edge/protocols/http/api/parameters.ts";
import { commonHeaders, responseHeaders } from "../edge/protocols/http/api/response_headers.ts";
import { type SchemaName, schemas } from "../edge/protocols/http/api/schemas.ts";
import { isGuarded } from "../edge/protocols/http/public_paths.ts";
import type { DeclaredRoute } from "../edge/protocols/http/route.ts";
import { families, operations } from "../edge/protocols/http/routes.ts";
import { wrapMarkdown } from "./markdown.ts";

export const routesPath: URL = new URL("../docs/reference/routes.md", import.meta.url);

/** A query parameter, whose name begins with `?` here, or a request header. */
type Input = readonly [name: string, parameter: Parameter];

/** A route that takes a whole set links to it. */
const sets: Readonly<Record<string, readonly Input[]>> = {
  "Key range": inputsOf({ query: parameter.range }),
  "Read options": inputsOf({ query: parameter.reading, headers: parameter.readHeaders }),
  "Write options": inputsOf({
    query: parameter.writing,
    headers: { ...parameter.timeoutHeader, ...parameter.orderHeaders },
  }),
  "Idempotency and strict order": inputsOf({ headers: parameter.writeHeaders })
    .filter(([name]) => name !== "Carillon-Timeout"),
};

/** Another input is printed once if this many routes take it. */
const sharingRoutesMin = 3;

/** The errors that follow from the kind of a route. They are not repeated for each. */
const commonFailures: readonly Failure[] = [
  ...guarded,
  ...streaming,
  ...writing,
  ...["behind", "too-large", "bad-key", "in-progress", "key-reused"] as const,
];

/**
 * By the id of a route, the rights that its data operation does not give, or not in full. Any other route without such
 * an operation needs `admin`. A test compares them with what a node demands.
 */
const otherRights: Readonly<Record<string, string>> = {
  commitTransaction: "the right of each check and operation",
  runBatch: "the right of each call",
  setSchedule: "`manage` and `append`",
  restoreJobs: "`manage` and `append`",
  whoami: "no right",
  place: "`place`",
  erase: "`erase`",
  ...each("locate checkErasure", "any right on the keys"),
  ...each("takeSnapshot listQueues measurePrefix listLargestPrefixes", "`read`"),
  ...each("getConfig listLosses mayStop checkCluster getBalance listUnmet", "`observe`"),
  ...each("getCluster listNodes listGroups listLinks listEvents getMetrics", "`observe`"),
};

const guides: Readonly<Record<string, string>> = {
  Keys:
    "[Keys](../building/keys.md), [Watches](../building/watches.md) and [History](../building/history.md)",
  Logs: "[Logs](../building/logs.md)",
  Transactions: "[Transactions](../building/transactions.md)",
  Queues: "[Queues](../building/queues.md)",
  Messages: "[Multicast](../building/multicast.md)",
  Usage: "[Quotas](../building/quotas.md)",
  Placement: "[Tenants](../building/tenants.md)",
  Erasure: "[Erasure](../building/erasure.md)",
  Cluster: "[Change a running cluster](../operating/cluster-changes.md)",
  Access: "[Security](../operating/security.md)",
  Backups: "[Backups](backups.md)",
  Node: "[Monitoring](../operating/monitoring.md)",
};

export function httpReference(): string {
  const shared = sharedInputs();
  const blocks = [
    "# HTTP routes",
    "<!-- Written by `npm run reference`: change the declarations in edge/protocols/http instead. -->",
    "Every route, with the [right](../operating/security.md#tokens-and-grants) that it needs, its parameters and its responses. " +
    "[The HTTP API](http.md) has examples, and the conventions that all routes share. " +
    "This page names only the top-level fields of a body. Each node serves the full schemas at `/openapi.json`, and shows them at `/docs`.",
    [...families.map(({ name }) => name), "Shared parameters", "Response headers", "Error codes"]
      .map((title) => linkTo(title)).join(" · "),
    "A name that begins with `?` is a query parameter, and a capitalized name is a header. " +
    "A duration is a number with `ms`, `s`, `m`, `h`, `d` or `w`; without a unit it is in seconds.",
    ...families.flatMap(({ name, description, routes }) => [
      `## ${name}`,
      name in guides ? `${description} See ${guides[name]}.` : description,
      table(
        ["Route", "Purpose"],
        Object.entries(routes).map(([route, { summary }]) => [linkTo(route, code(route)), summary]),
      ),
      ...Object.entries(routes).flatMap(([route, declared]) => blocksOf(route, declared, shared)),
    ]),
    "## Shared parameters",
    `Every route that needs a token takes \`?node\`. ${parameter.node.description}`,
    "### Path segments",
    list(Object.entries(parameter.paths).map(([name, { description }]) => `\`{${name}}\`: ${description}`)),
    ...Object.entries(sets).flatMap(([title, inputs]) => [`### ${title}`, inputList(inputs)]),
    "### Other parameters",
    inputList(shared),
    "## Response headers",
    "Any response may have these:",
    headerList(commonHeaders),
    "These depend on the route and the status:",
    headerList(responseHeaders),
    "## Error codes",
    "[The HTTP API](http.md#errors) explains the format of errors, and when to retry. " +
    `A route above lists its errors, except for these, which many routes share: ${
      codes([...new Set(commonFailures.map(codeOf))].sort())
    }.`,
    errorTable(),
  ];
  return wrapMarkdown(`${blocks.filter((block) => block !== "").join("\n\n")}\n`);
}

/** What a caller needs, as the object of a sentence. */
export function rightOf(route: string): string {
  const { id, runs } = operations[route]!;
  if (!isGuarded(route.split(" ")[1]!)) return "no token";
  return otherRights[id] ?? code(runs?.right ?? "admin");
}

function blocksOf(route: string, declared: DeclaredRoute, shared: readonly Input[]): string[] {
  const { summary, details, body, answers, errors, refuses = {} } = declared;
  const { titles, rest } = splitInputs(declared);
  const isShared = (input: Input): boolean => has(shared, input);
  const taken = [
    ...titles.map((title) => linkTo(title, title.toLowerCase())),
    ...rest.filter(isShared).map(([name]) => linkTo("Other parameters", code(name))),
  ];
  const twin = firstRoute((other) => other.details === details);
  const ownErrors = [...new Set(errors.map(codeOf))]
    .filter((code) => !commonFailures.some((failure) => codeOf(failure) === code));
  const facts = [
    ...body === undefined ? [] : [`**Body:** ${bodyText(body)}`],
    ...Object.entries(answers).map(([status, answer]) => `**${status}:** ${answerText(answer, route)}`),
    ...ownErrors.length === 0 ? [] : [`**Errors:** ${codes(ownErrors)}.`],
    ...Object.keys(refuses).length === 0
      ? []
      : [`**Refuses:** ${codes(Object.keys(refuses).map(headerName))}.`],
  ];
  return [
    `### ${route}`,
    `${summary}. Needs ${rightOf(route)}.${taken.length === 0 ? "" : ` Takes: ${taken.join(", ")}.`}`,
    details === undefined ? "" : twin === route ? tightLists(details) : `See ${linkTo(twin, code(twin))}.`,
    [inputList(rest.filter((input) => !isShared(input))), list(facts)].join("\n").trim(),
  ];
}

/** The sets that a route takes whole, and its other inputs. */
function splitInputs(declared: DeclaredRoute): { titles: string[]; rest: Input[] } {
  const inputs = inputsOf(declared);
  const titles = Object.keys(sets).filter((title) => sets[title]!.every((input) => has(inputs, input)));
  return { titles, rest: inputs.filter((input) => !titles.some((title) => has(sets[title]!, input))) };
}

/** At most one for each name, so that a link is unambiguous. What selects the data stays with its route. */
function sharedInputs(): Input[] {
  const all = Object.values(operations).flatMap((declared) => splitInputs(declared).rest);
  const frequent = all.filter((input) =>
    !input[1].required && !/(64|prefix|key|limit|cursor|name)$/.test(input[0]) &&
    all.filter((other) => has([other], input)).length >= sharingRoutesMin
  );
  return frequent.filter(([name], index) => frequent.findIndex(([other]) => other === name) === index);
}

function inputsOf({ query = {}, headers = {} }: { query?: Parameters; headers?: Parameters }): Input[] {
  return [
    ...Object.entries(query).map(([name, one]): Input => [`?${name}`, one]),
    ...Object.entries(headers).map(([name, one]): Input => [headerName(name), one]),
  ];
}

function has(inputs: readonly Input[], [name, { description, required }]: Input): boolean {
  return inputs.some(([other, one]) =>
    other === name && one.description === description && one.required === required
  );
}

/** The base64url form of a parameter shares its item. */
function inputList(inputs: readonly Input[]): string {
  const names = inputs.map(([name]) => name);
  const items = inputs.filter(([name]) => !(name.endsWith("64") && names.includes(name.slice(0, -2))));
  return list(items.map(([name, { description, required, schema }]) => {
    const text = description.replace(/ A number with `ms`.*? in seconds\./, "");
    const isBoolean = schema["type"] === "boolean";
    const values = (isBoolean ? [] : schema["enum"] ?? []) as string[];
    const notes = [
      ...required ? ["required"] : [],
      ...text === description ? [] : ["duration"],
      ...isBoolean && name.startsWith("?") ? ["flag"] : [],
      ...values.every((value) => text.includes(code(value))) ? [] : [`one of ${codes(values)}`],
      ...names.includes(`${name}64`) ? [`or \`${name}64\` in base64url`] : [],
    ];
    return `${code(name)}${notes.length === 0 ? "" : ` (${notes.join("; ")})`}: ${text}`;
  }));
}

function bodyText(body: NonNullable<DeclaredRoute["body"]>): string {
  const isValue = "text/plain" in body;
  const forms = Object.entries(body).filter(([type]) => type !== "text/plain").map(([type, { schema }]) => {
    if (isValue && type === "application/octet-stream") return "one value of any content type";
    const fields = fieldsOf(schema);
    if (fields.length > 0) return `${code(type)} with ${codes(fields)}`;
    const about = schema["description"] as string | undefined;
    return about === undefined
      ? code(type)
      : `${code(type)} (${about[0]!.toLowerCase()}${about.slice(1, -1)})`;
  });
  return `${forms.join("; or ")}.`;
}

/** The first route that returns an object lists its fields, and the others link to that route. */
function answerText(answer: Answer, route: string): string {
  const { description, headers = [] } = answer;
  const objects = objectsOf(answer).map((name) => {
    const first = firstRoute(({ answers }) => Object.values(answers).flatMap(objectsOf).includes(name));
    const label = name === answer.body?.json ? "Fields" : "Items";
    if (first !== route) return `${label}: as for ${linkTo(first, code(first))}.`;
    const schema = schemas[name] as Schema;
    if ("oneOf" in schema) return `${label}, by \`kind\`:\n${kindList(schema["oneOf"] as Schema[])}`;
    return fieldsOf(schema).length === 0 ? "" : `${label}: ${codes(fieldsOf(schema))}.`;
  });
  const own = headers.filter((name) => name !== "Idempotent-Replayed");
  return [description, own.length === 0 ? "" : `Headers: ${codes(own)}.`, ...objects]
    .filter((part) => part !== "").join(" ");
}

function objectsOf({ body = {} }: Answer): SchemaName[] {
  return [...new Set(Object.values(body))].filter((name) => name !== null);
}

/** Kinds with the same fields share an item. */
function kindList(variants: readonly Schema[]): string {
  const byFields = Map.groupBy(variants, (one) => codes(fieldsOf(one).filter((name) => name !== "kind")));
  return Array.from(byFields, ([fields, alike]) => {
    const kinds = alike.flatMap((one) => {
      const kind = (one["properties"] as Record<string, Schema>)["kind"]!;
      return (kind["enum"] ?? [kind["const"]]) as string[];
    });
    return `  - ${codes(kinds)}: ${fields}.`;
  }).join("\n");
}

function fieldsOf(schema: Schema): string[] {
  const name = (schema["$ref"] as string | undefined)?.split("/").at(-1) as SchemaName | undefined;
  return Object.keys((name === undefined ? schema : schemas[name] as Schema)["properties"] ?? {});
}

function errorTable(): string {
  const variations = Object.values(operations).flatMap(({ errors }) => errors)
    .filter((failure) => typeof failure !== "string");
  const rows = Object.entries(problems).sort(([, a], [, b]) => a.status - b.status)
    .map(([name, { status, meaning }]) => {
      const others = variations.filter(([, other]) => other === name).map(([status]) => status);
      return [[...new Set([status, ...others])].join(", "), code(name), meaning];
    });
  return table(["Status", "Code", "Meaning"], rows);
}

function headerList(headers: Readonly<Record<string, { readonly description: string }>>): string {
  return list(Object.entries(headers).map(([name, { description }]) => `${code(name)}: ${description}`));
}

/** Descriptions separate list items by empty lines, because /docs knows only paragraphs. */
function tightLists(text: string): string {
  return text.replace(/^(- .*)\n(?=\n- )/gm, "$1");
}

function firstRoute(matches: (declared: DeclaredRoute) => boolean): string {
  return Object.keys(operations).find((route) => matches(operations[route]!))!;
}

function codeOf(failure: Failure): string {
  return typeof failure === "string" ? failure : failure[1];
}

function each(ids: string, right: string): Record<string, string> {
  return Object.fromEntries(ids.split(" ").map((id) => [id, right]));
}

function headerName(name: string): string {
  return name.replace(/\b(id$|ttl$|[a-z])/g, (start) => start.toUpperCase());
}

function linkTo(heading: string, text: string = heading): string {
  return `[${text}](#${heading.toLowerCase().replace(/[^\w -]/g, "").replaceAll(" ", "-")})`;
}

function code(text: string): string {
  return `\`${text}\``;
}

function codes(texts: readonly string[]): string {
  return texts.map(code).join(", ");
}

function list(items: readonly string[]): string {
  return items.map((item) => `- ${item}`).join("\n");
}

function table(head: readonly string[], rows: readonly (readonly string[])[]): string {
  return [head, head.map(() => "---"), ...rows].map((cells) => `| ${cells.join(" | ")} |`).join("\n");
}
