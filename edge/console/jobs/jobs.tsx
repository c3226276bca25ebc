/** The unfinished and dead jobs of one log. The filters and the page are in the URL. */
import type { JSX } from "preact";
import { useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { usePermissions } from "../api/rights.ts";
import { useConsumers } from "../data/consumers.tsx";
import { jobsAddress, type Selection, selectionIn } from "../data/job_selection.ts";
import { move } from "../data/rows.ts";
import { Curl } from "../parts/curl.tsx";
import { addressOf } from "../parts/route.ts";
import { useShortcuts } from "../parts/shortcuts.tsx";
import { Empty, ProblemAlert } from "../parts/states.tsx";
import { apply, type Change, ConfirmChange, drops, type Outcome, Reported } from "./changes.tsx";
import { stateNames, useJobs } from "./listing.ts";
import { JobTable } from "./rows.tsx";

interface SelectionProps {
  readonly selection: Required<Selection>;
}

export function Jobs({ of }: { readonly of: URLSearchParams }): JSX.Element {
  const selection = selectionIn(of);
  return usePermissions().onLog(selection.log, "read")
    ? <Readable key={selection.log} selection={selection} />
    : <Empty>This token may not read this log.</Empty>;
}

function Readable({ selection }: SelectionProps): JSX.Element {
  const { log } = selection;
  const consumes = usePermissions().onLog(log, "consume");
  const [asked, ask] = useState<Change | null>(null);
  const [outcome, report] = useState<Outcome | null>(null);
  const [changeCount, count] = useState(0);
  const { value, problem, path } = useJobs(selection, changeCount);
  const rows = useRef<HTMLDivElement | null>(null);
  useShortcuts({ ArrowDown: () => move(rows.current, 1), ArrowUp: () => move(rows.current, -1) });
  useLayoutEffect(() => {
    ask(null);
    report(null);
    rows.current!.parentElement!.scrollTop = 0;
  }, [jobsAddress(selection)]);
  const change = async (wanted: Change): Promise<void> => {
    ask(null);
    report(null);
    report(await apply(log, wanted));
    count((before) => before + 1);
  };
  return (
    <main class="tabbed jobs">
      <section>
        <Filters selection={selection} />
        <ProblemAlert problem={problem} />
        <div ref={rows}>
          {value === null ? problem === null && <Empty>Loading…</Empty> : (
            <JobTable
              log={log}
              jobs={value.jobs}
              empty={emptyText(selection, value.cursor !== undefined)}
              onChange={consumes ? (wanted) => drops(wanted.action) ? ask(wanted) : change(wanted) : null}
            />
          )}
        </div>
      </section>
      <footer>
        {asked !== null
          ? (
            <ConfirmChange
              change={asked}
              onChosen={(isConfirmed) => isConfirmed ? change(asked) : ask(null)}
            />
          )
          : outcome !== null && <Reported outcome={outcome} />}
        <div class="buttons">
          <Paging selection={selection} next={value?.cursor} />
          {!consumes && <small>This token may not change jobs: that needs the right “consume”.</small>}
        </div>
      </footer>
      <Curl path={path} />
    </main>
  );
}

function Filters({ selection }: SelectionProps): JSX.Element {
  const { log, consumer, state, find } = selection;
  const listed = useConsumers(log).value?.consumers.map(({ name }) => name) ?? [];
  // A link may name a consumer that has been deleted since.
  const consumers = consumer === "" || listed.includes(consumer) ? listed : [...listed, consumer];
  const [text, write] = useState(find);
  useLayoutEffect(() => write(find), [find]);
  const field = useRef<HTMLInputElement | null>(null);
  useShortcuts({ "/": () => field.current?.select() });
  const filter = (changed: Partial<Selection>): void =>
    show({ ...selection, find: text, cursor: "", ...changed });
  return (
    <form
      class="tabs"
      onSubmit={(event) => {
        event.preventDefault();
        filter({});
      }}
    >
      <h1>
        Jobs of <a href={addressOf("logs", { log })}>{log}</a>
      </h1>
      <select
        aria-label="Consumer"
        value={consumer}
        onChange={({ currentTarget }) => filter({ consumer: currentTarget.value })}
      >
        <option value="">All consumers</option>
        {consumers.map((name) => <option key={name} value={name}>{name}</option>)}
      </select>
      <select
        aria-label="State"
        value={state}
        onChange={({ currentTarget }) => filter({ state: currentTarget.value })}
      >
        <option value="">All states</option>
        {Object.entries(stateNames).map(([value, name]) => <option key={value} value={value}>{name}</option>)}
      </select>
      <input
        ref={field}
        type="search"
        aria-label="Find by key or id"
        placeholder="Find by key or id …"
        value={text}
        onInput={({ currentTarget: { value } }) => {
          write(value);
          if (value === "") filter({ find: "" });
        }}
      />
      <button type="submit">Find</button>
    </form>
  );
}

function Paging({ selection, next }: SelectionProps & { readonly next: string | undefined }): JSX.Element {
  /** For the address of each page that Next has opened, the cursor of the page before it. A shared link has none. */
  const before = useMemo(() => new Map<string, string>(), []);
  const previous = before.get(jobsAddress(selection));
  const isFirst = selection.cursor === "";
  return (
    <>
      <button type="button" disabled={isFirst} onClick={() => show({ ...selection, cursor: previous ?? "" })}>
        {isFirst || previous !== undefined ? "Previous" : "First page"}
      </button>
      <button
        type="button"
        disabled={next === undefined}
        onClick={() => {
          const following = { ...selection, cursor: next! };
          before.set(jobsAddress(following), selection.cursor);
          show(following);
        }}
      >
        Next
      </button>
    </>
  );
}

function show(selection: Selection): void {
  location.hash = jobsAddress(selection);
}

function emptyText({ consumer, state, find, cursor }: Required<Selection>, hasMore: boolean): string {
  if (hasMore) return "No job is on this page, but more may follow. Choose Next to continue.";
  if (cursor !== "") return "There are no more jobs.";
  const isFiltered = consumer !== "" || state !== "";
  if (find === "") {
    return isFiltered ? "No job matches these filters." : "This log has no unfinished or dead jobs.";
  }
  return `No job${
    isFiltered ? " that matches these filters" : ""
  } has the key or id “${find}”. Finished and cancelled jobs are not listed.`;
}
