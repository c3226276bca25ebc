/** The tabs of a view, and its filter. Both are in the URL. */
import type { JSX } from "preact";
import { useRef } from "preact/hooks";
import { addressOf, go, type PageName } from "./route.ts";
import { useShortcuts } from "./shortcuts.tsx";

export interface Tab {
  readonly name: string;
  readonly title: string;
}

export interface TabsProps {
  readonly page: PageName;
  readonly tabs: readonly Tab[];
  readonly open: Tab;
  readonly filter: string;
  /** What the filter matches. */
  readonly hint: string;
}

/** The tab that the URL names, or else the first. */
export function tabIn<T extends Tab>(of: URLSearchParams, tabs: readonly T[]): T {
  return tabs.find(({ name }) => name === of.get("show")) ?? tabs[0]!;
}

export function Tabs({ page, tabs, open, filter, hint }: TabsProps): JSX.Element {
  const field = useRef<HTMLInputElement | null>(null);
  const step = (by: number): void =>
    go(page, { show: tabs.at((tabs.indexOf(open) + by) % tabs.length)!.name });
  useShortcuts({ "/": () => field.current?.select(), "]": () => step(1), "[": () => step(-1) });
  return (
    <header class="tabs">
      {tabs.map(({ name, title }) => (
        <a key={name} href={addressOf(page, { show: name })} aria-current={name === open.name || undefined}>
          {title}
        </a>
      ))}
      <input
        ref={field}
        type="search"
        aria-label={`Filter by ${hint}`}
        placeholder={`Filter by ${hint} …`}
        value={filter}
        onInput={({ currentTarget }) => go(page, { show: open.name, filter: currentTarget.value })}
      />
    </header>
  );
}
