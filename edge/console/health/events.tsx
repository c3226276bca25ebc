/** The events of some nodes, newest first. */
import type { JSX } from "preact";
import { useMemo } from "preact/hooks";
import { isTroubleKind } from "../../health/event.ts";
import { follow, streamsMax } from "../api/follow.ts";
import { useDraw } from "../parts/draw.ts";
import { useLive } from "../api/live.ts";
import { Empty } from "../parts/states.tsx";

interface NodeEvent {
  readonly id: string;
  readonly at: string;
  readonly node: string;
  readonly kind: string;
  readonly text: string;
}

const eventsMax = 100;

/** `nodes`: the reachable ones of `scope`. The last events of the others stay. */
export function Events(
  { nodes, scope }: { readonly nodes: readonly string[]; readonly scope: readonly string[] },
): JSX.Element {
  const events = useMemo<NodeEvent[]>(() => [], []);
  const draw = useDraw();
  useLive((signal) => {
    const last = new Map<string, string>();
    follow<NodeEvent>(
      nodes.map((node) => ({
        node,
        path: () => `/v1/events?follow${last.has(node) ? `&after=${last.get(node)}` : ""}`,
        onLines: (lines) => {
          last.set(node, lines.at(-1)!.id);
          const seen = new Set(events.map(({ id, node }) => `${node} ${id}`));
          events.push(...lines.filter(({ id, node }) => !seen.has(`${node} ${id}`)));
          const kept = events.filter(({ node }) => scope.includes(node)).sort((a, b) => a.at < b.at ? 1 : -1);
          events.splice(0, events.length, ...kept.slice(0, eventsMax));
          draw();
        },
        onProblem: () => {},
      })),
      streamsMax,
      signal,
    );
  }, [nodes.join()]);
  const shown = events.filter(({ node }) => scope.includes(node));
  return (
    <section class="events">
      <h2>Events</h2>
      {shown.length === 0 && <Empty>No events yet.</Empty>}
      <ol>
        {shown.map(({ id, at, node, kind, text }) => (
          <li key={`${node} ${id}`} class={isTroubleKind(kind) ? "grave" : ""}>
            <time dateTime={at}>{new Date(at).toTimeString().slice(0, 8)}</time>
            <b>{node}</b> <span>{text}</span>
          </li>
        ))}
      </ol>
    </section>
  );
}
