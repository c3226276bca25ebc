/** Streams the delivery order from every region in scope into a timeline. */
import { useEffect, useMemo, useState } from "preact/hooks";
import type { Problem } from "../api/request.ts";
import { type Cluster, isAlive } from "../api/cluster.ts";
import { follow, type Source } from "../api/follow.ts";
import { useDraw } from "../parts/draw.ts";
import { useLive } from "../api/live.ts";
import { type Command, orderPath, presentOf } from "../api/order.ts";
import type { Region } from "../api/scope.ts";
import { Timeline } from "./timeline.ts";

type Line = Command | { readonly kind: "caught-up" | "stalled" };

export interface Order {
  readonly timeline: Timeline;
  /** Groups that the streams exclude, because they have no coordinator. */
  readonly leftOut: readonly string[];
  /** Why a region's stream cannot be read. */
  readonly problems: ReadonlyMap<string, Problem>;
}

/** `streams`: how many connections this may take. */
export function useOrder({ status, scope }: Cluster, streams: number): Order | null {
  const { regions } = scope;
  // A string is a stable dependency for hooks. JSON, because region names may contain any character.
  const names = JSON.stringify(regions.map(({ name }) => name));
  const known = status !== null;
  const timeline = useMemo(
    () => known ? new Timeline(JSON.parse(names), status.position) : null,
    [names, known],
  );
  const groups = useDebounced(
    scope.groups.filter((group) => isAlive(group, status!.nodes)).map(({ name }) => name).join(),
  );
  const nodes = regions.map(nodeOf).join();
  const problems = useMemo(() => new Map<string, Problem>(), [names]);
  const draw = useDraw();
  useLive(async (signal) => {
    if (timeline === null || groups === "") return;
    const position = await presentOf(status!, signal);
    if (signal.aborted) return;
    const start = timeline.begin(position);
    const path = orderPath(groups.split(","), status!.merge);
    const tell = (region: string, problem: Problem | null): void => {
      if (problem === null ? problems.delete(region) : problems.set(region, problem)) draw();
    };
    follow(regions.map((region) => sourceOf(region, timeline, { path, start, draw, tell })), streams, signal);
  }, [timeline, groups, nodes, streams]);
  if (timeline === null) return null;
  const leftOut = scope.groups.map(({ name }) => name).filter((name) => !groups.split(",").includes(name));
  return { timeline, leftOut: groups === "" ? [] : leftOut, problems };
}

interface Round {
  readonly path: string;
  /** The position after which it begins. */
  readonly start: string;
  readonly draw: () => void;
  readonly tell: (region: string, problem: Problem | null) => void;
}

/** The order as one region delivers it. */
function sourceOf(region: Region, timeline: Timeline, { path, start, draw, tell }: Round): Source<Line> {
  const { name } = region;
  let after = start;
  return {
    node: nodeOf(region),
    path: () => `${path}&after=${after}`,
    isLast: ({ kind }) => kind === "caught-up",
    onLines(lines) {
      const commands = lines.filter(isCommand);
      if (commands.length === 0) return;
      after = timeline.resume(commands.at(-1)!.position);
      timeline.deliver(name, commands);
      draw();
    },
    onProblem(problem) {
      // The missed commands are compacted: resume at the oldest position that the region still has.
      if (problem?.code === "compacted") {
        after = String(problem.facts["oldest"] ?? "start");
        if (after !== "start") timeline.skip(after);
      }
      tell(name, problem);
    },
  };
}

function isCommand(line: Line): line is Command {
  return line.kind !== "caught-up" && line.kind !== "stalled";
}

/** The node to query for a region: a reachable one, if there is any. */
export function nodeOf({ nodes }: Region): string {
  return (nodes.find(({ connected }) => connected) ?? nodes[0]!).name;
}

/**
 * Debounces a value. Groups often lose their coordinator for less than a second, which should not restart the
 * streams.
 */
function useDebounced(value: string): string {
  const [steady, settle] = useState(value);
  useEffect(() => {
    const timer = setTimeout(() => settle(value), steady === "" ? 0 : 1_500);
    return () => clearTimeout(timer);
  }, [value]);
  return steady;
}
