/**
 * Adds the URLs that hints advertise to a client with `discover: true`. Behind a proxy or NAT, such a URL may lead nowhere,
 * or to another machine. So it gets calls, and with them the token, only once a probe has found the expected node there.
 */
import type { Hint } from "../formats/hints.ts";
import { isExposed } from "./clear_text.ts";
import type { Nearest } from "./nearest.ts";
import { isLocal, type Nodes } from "./nodes.ts";

/** How often a URL is tried, and how many are in that time. */
const retryMs = 30_000;
const triesMax = 64;

export class Discovery {
  readonly #nodes: Nodes;
  readonly #nearest: Nearest;
  readonly #given: readonly URL[];
  readonly #tried = new Set<string>();
  #triedUntil = 0;

  constructor(nodes: Nodes, nearest: Nearest) {
    this.#nodes = nodes;
    this.#nearest = nearest;
    this.#given = nodes.all.map(({ url }) => new URL(url));
  }

  /** Probes in the background. */
  add({ nodes: names, urls }: Hint): void {
    const nodes = this.#nodes;
    // The first probe tells which cluster to expect.
    if (nodes.current.region === null) return;
    const now = nodes.platform.clock.mono();
    if (now >= this.#triedUntil) {
      this.#tried.clear();
      this.#triedUntil = now + retryMs;
    }
    names.forEach((name, at) => {
      const url = acceptedUrl(urls[at] ?? "", this.#given);
      if (url === null || this.#tried.has(url) || this.#tried.size === triesMax) return;
      if (nodes.all.some((node) => node.url === url)) return;
      this.#tried.add(url);
      void this.#nearest.measure(url).then((found) => {
        const isExpected = found.name === name && found.region === nodes.current.region;
        if (found.isReady && isExpected && !nodes.isForeign(found)) nodes.addDiscovered(url, found);
      });
    });
  }
}

/** Null for a URL that is less protected than one of those given, or that means the client's own machine by mistake. */
export function acceptedUrl(advertised: string, given: readonly URL[]): string | null {
  if (!URL.canParse(advertised)) return null;
  const url = new URL(advertised);
  const allowsPlain = given.every(({ protocol }) => protocol === "http:");
  if (url.protocol !== "https:" && !(url.protocol === "http:" && allowsPlain)) return null;
  if (isExposed(url) && !given.some(isExposed)) return null;
  if (isLocal(url) && !given.some(isLocal)) return null;
  return url.origin + url.pathname.replace(/\/+$/, "");
}
