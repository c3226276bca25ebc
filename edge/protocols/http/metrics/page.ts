/** Writes the Prometheus text format: for each metric its help, then all its samples. */
import type { HistogramView } from "../../../util/histogram.ts";

export type Labels = Readonly<Record<string, string | number>>;

/** A flag counts as 0 or 1. A value that is not known has no sample. */
type Value = number | boolean | null | undefined;
/** Several with labels, or a single value without. */
type Samples = readonly (readonly [Labels, Value])[] | Value;

/** Metrics that have a sample for each of some items. */
export type Each<T> = Record<
  "gauge" | "counter",
  (name: string, help: string, valueOf: (item: T) => Value) => void
>;

export class Page {
  readonly #lines: string[] = [];

  gauge(name: string, help: string, samples: Samples): void {
    this.#family(name, help, "gauge", samples);
  }

  counter(name: string, help: string, samples: Samples): void {
    this.#family(name, help, "counter", samples);
  }

  each<T>(items: Iterable<T> = [], labelsOf: (item: T) => Labels): Each<T> {
    const all = [...items];
    const write = (type: string): Each<T>["gauge"] => (name, help, valueOf) =>
      this.#family(name, help, type, all.map((item) => [labelsOf(item), valueOf(item)]));
    return { gauge: write("gauge"), counter: write("counter") };
  }

  histogram(name: string, help: string, samples: Iterable<readonly [Labels, HistogramView]>): void {
    this.#head(name, help, "histogram");
    for (const [labels, { bounds, counts, sum }] of samples) {
      let total = 0;
      bounds.forEach((bound, index) => {
        total += counts[index]!;
        this.#sample(`${name}_bucket`, { ...labels, le: bound }, total);
      });
      total += counts[bounds.length]!;
      this.#sample(`${name}_bucket`, { ...labels, le: "+Inf" }, total);
      this.#sample(`${name}_sum`, labels, sum);
      this.#sample(`${name}_count`, labels, total);
    }
  }

  toString(): string {
    return this.#lines.join("\n") + "\n";
  }

  #family(name: string, help: string, type: string, samples: Samples): void {
    const all = typeof samples === "object" && samples !== null ? samples : [[{}, samples] as const];
    const known = all.filter(([, value]) => value !== null && value !== undefined);
    if (known.length > 0) this.#head(name, help, type);
    for (const [labels, value] of known) this.#sample(name, labels, Number(value));
  }

  #head(name: string, help: string, type: string): void {
    this.#lines.push(`# HELP ${name} ${help}`, `# TYPE ${name} ${type}`);
  }

  #sample(name: string, labels: Labels, value: number): void {
    const list = Object.entries(labels).map(([label, text]) => `${label}="${escape(String(text))}"`).join(
      ",",
    );
    this.#lines.push(`${name}${list === "" ? "" : `{${list}}`} ${value}`);
  }
}

function escape(text: string): string {
  return text.replaceAll("\\", "\\\\").replaceAll('"', '\\"').replaceAll("\n", "\\n");
}

/** Metrics are in seconds. */
export function seconds(ms: number | null | undefined): number | undefined {
  return typeof ms === "number" ? ms / 1_000 : undefined;
}
