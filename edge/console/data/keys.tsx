/** Lists keys by prefix, with an editor for the selected one. */
import type { JSX } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { groupOf, useOwners } from "../api/placement.ts";
import { type KeyGrant, usePermissions } from "../api/rights.ts";
import type { Group } from "../api/scope.ts";
import { Curl } from "../parts/curl.tsx";
import { addressOf, go } from "../parts/route.ts";
import { useShortcuts } from "../parts/shortcuts.tsx";
import { Empty, ProblemAlert } from "../parts/states.tsx";
import { bytesIn, type Entry, useEntries } from "./entries.ts";
import { Editor } from "./editor.tsx";
import { Expiry } from "./expiry.tsx";
import { isSame, type KeyName, pathOf } from "./key.ts";
import { move } from "./rows.ts";

/** `groups` is empty if the token may not see them. */
export function Keys(
  { of, groups }: { readonly of: URLSearchParams; readonly groups: readonly Group[] },
): JSX.Element {
  const owners = useOwners(groups);
  const permissions = usePermissions();
  const { keyGrants, writesKeys, homePrefix: home } = permissions;
  const prefix = of.get("prefix") ?? home ?? "";
  const isReadable = permissions.readsPrefix(prefix);
  const open: KeyName | "new" | null = of.has("new") && writesKeys ? "new" : keyIn(of);
  // The first key of each page visited, for the Previous button.
  const [before, turn] = useState<readonly (KeyName | null)[]>([null]);
  useEffect(() => turn([null]), [prefix]);
  const { page, problem } = useEntries(isReadable ? prefix : null, before.at(-1)!);
  const hasTtls = page?.entries.some(({ expiresAtMs }) => expiresAtMs !== undefined) ?? false;
  const [opening, keep] = useOpening(JSON.stringify(open));
  const field = useRef<HTMLInputElement | null>(null);
  const rows = useRef<HTMLTableSectionElement | null>(null);
  useShortcuts({
    "/": () => field.current?.select(),
    n: () => writesKeys && go("keys", { prefix, new: "" }),
    ArrowDown: () => move(rows.current, 1),
    ArrowUp: () => move(rows.current, -1),
  });
  return (
    <main class={open === null ? "data" : "data open"}>
      <section class="list">
        <header>
          <input
            ref={field}
            type="search"
            aria-label="Filter by prefix"
            placeholder="Filter by prefix …"
            value={prefix}
            onInput={({ currentTarget }) => go("keys", { prefix: currentTarget.value })}
          />
          {writesKeys && (
            <button type="button" onClick={() => go("keys", { prefix, new: "" })}>New key</button>
          )}
        </header>
        {home !== "" && <Granted grants={keyGrants} />}
        {isReadable
          ? <ProblemAlert problem={problem} />
          : <Empty>This token may list only the keys above.</Empty>}
        {isReadable && page === null && problem === null && <Empty>Loading…</Empty>}
        {page?.entries.length === 0 && (
          <Empty>{prefix === "" ? "There are no keys yet." : `No key begins with “${prefix}”.`}</Empty>
        )}
        {page !== null && page.entries.length > 0 && (
          <table class="rows">
            <thead>
              <tr>
                <th>key</th>
                <th>value</th>
                {groups.length > 0 && <th class="group">group</th>}
                {hasTtls && <th class="expires">expires</th>}
                <th class="wide">type</th>
                <th class="wide version">version</th>
              </tr>
            </thead>
            <tbody ref={rows}>
              {page.entries.map((entry) => (
                <Row
                  key={entry.key64 ?? entry.key}
                  entry={entry}
                  prefix={prefix}
                  hasTtls={hasTtls}
                  group={groups.length === 0 ? null : groupOf(owners, entry) ?? ""}
                  isOpen={open !== "new" && isSame(open, entry)}
                />
              ))}
            </tbody>
          </table>
        )}
        <footer>
          <button type="button" disabled={before.length === 1} onClick={() => turn(before.slice(0, -1))}>
            Previous
          </button>
          <button
            type="button"
            disabled={page === null || page.next === null}
            onClick={() => turn([...before, page!.next])}
          >
            Next
          </button>
        </footer>
      </section>
      {open !== null && (
        <Editor
          key={opening}
          name={open === "new" ? null : open}
          prefix={prefix}
          listed={open === "new" ? null : page?.entries.find((entry) => isSame(open, entry)) ?? null}
          onSaved={(key) => {
            keep(JSON.stringify(key));
            go("keys", { prefix, ...key });
          }}
          onClosed={() => go("keys", { prefix })}
        />
      )}
      <Curl
        path={open === null || open === "new" ? `/v1/kv?${new URLSearchParams({ prefix })}` : pathOf(open)}
      />
    </main>
  );
}

/** Links to the prefixes and keys of a restricted token. */
function Granted({ grants }: { readonly grants: readonly KeyGrant[] }): JSX.Element {
  return (
    <p class="granted">
      {grants.map(({ name, prefix }, index) => (
        <a key={index} href={addressOf("keys", name === undefined ? { prefix } : { key: name })}>
          {name ?? `${prefix}*`}
        </a>
      ))}
    </p>
  );
}

/**
 * Identifies one editor instance. A new entry keeps its editor after it is saved, so that the user can continue
 * typing: call `keep` with its name.
 */
function useOpening(open: string): [id: number, keep: (next: string) => void] {
  const last = useRef({ open, next: "", id: 0 });
  const { open: before, next, id } = last.current;
  if (open !== before) last.current = { open, next: "", id: open === next ? id : id + 1 };
  return [last.current.id, (next) => void (last.current.next = next)];
}

function keyIn(of: URLSearchParams): KeyName | null {
  const key = of.get("key");
  const key64 = of.get("key64");
  return key === null ? null : { key, ...(key64 === null ? {} : { key64 }) };
}

const previewCharacters = 120;

interface RowProps {
  readonly entry: Entry;
  readonly prefix: string;
  readonly isOpen: boolean;
  /** Whether any entry on the page has a TTL, which adds a column. */
  readonly hasTtls: boolean;
  /** Null without that column. */
  readonly group: string | null;
}

function Row({ entry, prefix, isOpen, hasTtls, group }: RowProps): JSX.Element {
  const { key, key64, type, version, expiresAtMs, text, base64 = "" } = entry;
  const name = { key, ...(key64 === undefined ? {} : { key64 }) };
  return (
    <tr class={isOpen ? "chosen" : ""}>
      <th>
        <a href={addressOf("keys", { prefix, ...name })} aria-current={isOpen}>
          {key === "" ? "(empty)" : key}
        </a>
      </th>
      <td>{text?.slice(0, previewCharacters) ?? `${bytesIn(base64)} bytes`}</td>
      {group !== null && <td class="group">{group}</td>}
      {hasTtls && <td class="expires">{expiresAtMs !== undefined && <Expiry atMs={expiresAtMs} />}</td>}
      <td class="wide">{type}</td>
      <td class="wide version">{version}</td>
    </tr>
  );
}
