/**
 * Animates a dot for each ordered batch, from the group's coordinator to the other regions. The browser's
 * compositor moves the dots, so they use almost no CPU.
 */
import type { JSX } from "preact";
import { useEffect, useRef } from "preact/hooks";
import type { Region } from "../api/scope.ts";
import { commandsOf, type Timeline } from "./timeline.ts";

const flightMs = 700;

export interface PulsesProps {
  readonly timeline: Timeline;
  readonly regions: readonly Region[];
  readonly isHealthy: (region: Region) => boolean;
  readonly between: (from: string, to: string) => [number, number][];
}

export function Pulses({ timeline, regions, isHealthy, between }: PulsesProps): JSX.Element {
  const box = useRef<HTMLDivElement | null>(null);
  const shown = useRef(timeline.buckets[0]?.number ?? 0);
  const flying = useRef(new Set<string>());
  const newest = timeline.buckets[0];
  useEffect(() => {
    if (newest === undefined || newest.number <= shown.current) return;
    shown.current = newest.number;
    if (matchMedia("(prefers-reduced-motion: reduce)").matches) return;
    const groups = new Set(
      [...newest.parts.values()].flatMap(commandsOf).map(({ group, groups }) => group ?? groups?.[0]),
    );
    for (const group of groups) {
      const home = regions.find(({ coordinates }) => coordinates.includes(group ?? ""));
      for (const region of regions) {
        const arc = `${home?.name} ${region.name}`;
        if (home === undefined || home === region || !isHealthy(region) || flying.current.has(arc)) {
          continue;
        }
        flying.current.add(arc);
        void fly(box.current!, between(home.name, region.name)).then(() => flying.current.delete(arc));
      }
    }
  }, [newest?.number]);
  return <div class="pulses" ref={box} aria-hidden="true" />;
}

async function fly(box: HTMLElement, arc: readonly [number, number][]): Promise<void> {
  const dot = document.createElement("i");
  box.append(dot);
  const frames = arc.map(([x, y]) => ({ transform: `translate(${x}px, ${y}px)` }));
  // A hidden page ends animations early.
  await dot.animate(frames, { duration: flightMs, easing: "ease-in-out" }).finished.catch(() => {});
  dot.remove();
}
