/** The current view is stored in the URL fragment, so that links and the back button work. */
import { useLayoutEffect, useState } from "preact/hooks";

export type PageName = "world" | "keys" | "logs" | "health" | "cluster" | "activity";

export interface Route {
  readonly page: PageName;
  readonly of: URLSearchParams;
}

const pages: readonly string[] = ["world", "keys", "logs", "health", "cluster", "activity"];

function routeIn(hash: string): Route {
  const [, page = "", query = ""] = /^#\/(\w*)\??(.*)$/.exec(hash) ?? [];
  return { page: pages.includes(page) ? page as PageName : "world", of: new URLSearchParams(query) };
}

export function useRoute(): Route {
  const [route, show] = useState(() => routeIn(location.hash));
  // A passive effect would run after the first frame, and miss a click before it.
  useLayoutEffect(() => {
    const read = (): void => show(routeIn(location.hash));
    addEventListener("hashchange", read);
    return () => removeEventListener("hashchange", read);
  }, []);
  return route;
}

export function addressOf(page: PageName, of: Readonly<Record<string, string>> = {}): string {
  const query = new URLSearchParams(of).toString();
  return `#/${page}${query === "" ? "" : `?${query}`}`;
}

export function go(page: PageName, of: Readonly<Record<string, string>> = {}): void {
  location.hash = addressOf(page, of);
}
