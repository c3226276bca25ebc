/** Keyboard shortcuts, and the sheet that lists them. */
import type { JSX } from "preact";
import { useEffect, useRef } from "preact/hooks";

type Actions = Readonly<Record<string, (event: KeyboardEvent) => void>>;

/** Runs the action bound to a key, unless the user is typing in a field. */
export function useShortcuts(actions: Actions): void {
  const newest = useRef(actions);
  newest.current = actions;
  useEffect(() => {
    const press = (event: KeyboardEvent): void => {
      const { target, key } = event;
      if (event.ctrlKey || event.metaKey || event.altKey || event.defaultPrevented) return;
      const typing = target instanceof HTMLElement && target.matches("input, select, textarea, dialog *");
      if (typing && key === "Escape") target.blur();
      const action = newest.current[key];
      if (action === undefined || typing) return;
      event.preventDefault();
      action(event);
    };
    addEventListener("keydown", press);
    return () => removeEventListener("keydown", press);
  }, []);
}

const sheet: readonly (readonly [keys: string, what: string])[] = [
  ["1 2 3 4", "World, Keys, Logs, Health"],
  ["5 6", "Cluster, Activity"],
  ["[ ]", "previous and next tab"],
  ["/", "filter the list"],
  ["↑ ↓", "previous and next row"],
  ["Enter", "open the row"],
  ["n", "create a key or log"],
  ["Ctrl Enter", "save"],
  ["Esc", "leave a field, close this dialog"],
  ["w", "demo: write from the first region"],
  ["t", "demo: run a cross-region transaction"],
  ["f", "demo: fail over in the first region"],
  ["k", "demo: kill a node"],
  ["p", "demo: cut off a region"],
  ["r", "demo: repair everything"],
  ["?", "show this dialog"],
];

export function ShortcutSheet({ onClose }: { readonly onClose: () => void }): JSX.Element {
  const dialog = useRef<HTMLDialogElement | null>(null);
  useEffect(() => dialog.current!.showModal(), []);
  return (
    <dialog ref={dialog} class="sheet" onClose={onClose} onClick={() => dialog.current!.close()}>
      <h2>Keyboard shortcuts</h2>
      <dl>
        {sheet.map(([keys, what]) => (
          <div key={keys}>
            <dt>{keys.split(" ").map((key) => <kbd key={key}>{key}</kbd>)}</dt>
            <dd>{what}</dd>
          </div>
        ))}
      </dl>
      <button type="button" class="main">Close</button>
    </dialog>
  );
}
