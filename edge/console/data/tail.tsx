/** A live tail of a log, with a field to append a record. */
import type { JSX } from "preact";
import { useMemo, useState } from "preact/hooks";
import { asProblem, type Problem, request } from "../api/request.ts";
import { pause } from "../api/follow.ts";
import { readLines } from "../api/lines.ts";
import { useDraw } from "../parts/draw.ts";
import { useFocus } from "../parts/focus.ts";
import { useLive } from "../api/live.ts";
import { usePermissions } from "../api/rights.ts";
import { jobsAddress } from "./job_selection.ts";
import { go } from "../parts/route.ts";
import { Empty, ProblemAlert } from "../parts/states.tsx";
import { Consumers, NoRecords, useConsumers } from "./consumers.tsx";
import { bytesIn } from "./entries.ts";

interface LogRecord {
  readonly offset: number;
  readonly appendedAtMs?: number;
  readonly type: string;
  readonly text?: string;
  readonly base64?: string;
}

/** What the page keeps of a record. */
interface Shown {
  readonly offset: number;
  /** When it was appended, if that is known. */
  readonly time: string | undefined;
  readonly type: string;
  readonly text: string;
  /** How many characters are left out. */
  readonly left: number;
}

const recordsMax = 200;
/** A record may be a megabyte long. The curl command below the page prints all of it. */
const previewCharacters = 2_000;

export interface TailProps {
  readonly log: string;
  /** Whether the log was just created here. If so, the append field gets the focus. */
  readonly isNew: boolean;
  /** A description of the log's retention; may be empty. */
  readonly kept: string;
}

export function Tail({ log, isNew, kept }: TailProps): JSX.Element {
  const path = `/v1/logs/${encodeURIComponent(log)}/records`;
  const permissions = usePermissions();
  const isReadable = permissions.onLog(log, "read");
  // Errors are ignored: reading the records fails too, and the page reports that.
  const queue = useConsumers(isReadable ? log : null);
  const consumers = queue.value?.consumers ?? [];
  const records = useMemo<Shown[]>(() => [], [log]);
  const [isRead, begin] = useState(false);
  const [problem, setProblem] = useState<Problem | null>(null);
  const [text, write] = useState("");
  const field = useFocus(isNew);
  const draw = useDraw();
  useLive(async (signal) => {
    let generation: string | null = null;
    while (isReadable && !signal.aborted) {
      const from = records.length === 0 ? `tail-${recordsMax}` : records.at(-1)!.offset + 1;
      // If the log was deleted and recreated, its offsets refer to different records.
      const same = generation === null ? "" : `&generation=${generation}`;
      try {
        await readLines<LogRecord>(`${path}?from=${from}&follow&clamp${same}`, (lines) => {
          records.push(...lines.map(shownOf));
          records.splice(0, records.length - recordsMax);
          draw();
        }, {
          signal,
          onBegin: (headers) => {
            generation ??= headers.get("carillon-generation");
            begin(true);
            setProblem(null);
          },
        });
      } catch (error) {
        if (!signal.aborted) setProblem(asProblem(error));
      }
      await pause(1_000, signal);
    }
  }, [log, isReadable]);
  const append = async (event: Event): Promise<void> => {
    event.preventDefault();
    if (text === "") return;
    // Clear the field immediately, so that the user can type the next record.
    write("");
    try {
      await request(path, { method: "POST", body: text });
      setProblem(null);
    } catch (error) {
      write((typed) => typed === "" ? text : typed);
      setProblem(asProblem(error));
    }
  };
  return (
    <section class="entry tail">
      <header>
        <h2>{log}</h2>
        {consumers.length > 0 && <a href={jobsAddress({ log })}>View jobs</a>}
        <button type="button" onClick={() => go("logs")}>Close</button>
      </header>
      {kept !== "" && <small>{kept}</small>}
      {isReadable
        ? <Consumers log={log} consumers={consumers} />
        : <Empty>This token may not read this log.</Empty>}
      <ProblemAlert problem={problem} />
      {isRead && records.length === 0 && (queue.value ?? queue.problem) !== null && (
        <NoRecords log={log} consumers={consumers} />
      )}
      <ol>
        {records.toReversed().map(({ offset, time, type, text, left }) => (
          <li key={offset}>
            <span title={time}>{offset}</span>
            <code title={type}>
              {text}
              {left > 0 && <small>… {left.toLocaleString("en")} more characters</small>}
            </code>
          </li>
        ))}
      </ol>
      {permissions.onLog(log, "append") && (
        <form onSubmit={append}>
          <input
            ref={field}
            aria-label="Text to append"
            placeholder="Append a record …"
            value={text}
            onInput={({ currentTarget }) => write(currentTarget.value)}
          />
          <button type="submit" disabled={text === ""}>Append</button>
        </form>
      )}
    </section>
  );
}

function shownOf({ offset, appendedAtMs, type, text, base64 = "" }: LogRecord): Shown {
  const time = appendedAtMs === undefined ? undefined : new Date(appendedAtMs).toLocaleString();
  if (text === undefined) {
    return { offset, time, type, text: `${bytesIn(base64)} bytes`, left: 0 };
  }
  const left = Math.max(0, text.length - previewCharacters);
  return { offset, time, type, text: left === 0 ? text : copyOf(text.slice(0, previewCharacters)), left };
}

/** A slice keeps its whole parent string in memory; a copy does not. */
function copyOf(text: string): string {
  return new TextDecoder().decode(new TextEncoder().encode(text));
}
