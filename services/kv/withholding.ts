/**
 * Keeps from a resumed watch the values that its reader has no right to see (docs/design/security.md#the-horizon). Each
 * such value has been replaced or deleted, and the change that did so is still emitted, so the reader ends up current.
 */
import type { Entry, Version, Watch } from "../api.ts";
import { binaryString } from "../memory/bytes.ts";
import type { Feed } from "../stream/feed.ts";
import type { WatchEvent } from "./local_changes.ts";

export interface Horizon {
  /** No value that was written later is withheld. */
  readonly position: Version;
  readonly withholds: (entry: Entry) => Promise<boolean>;
}

export class Withholding {
  readonly #horizon: Horizon;
  readonly #take: () => WatchEvent | null;
  readonly #watch: Pick<Watch, "requestProgress"> & { readonly feed: Feed<WatchEvent> };
  /** The keys whose last change was withheld. Until there are none, the reader has a state that never existed. */
  readonly #owed = new Set<string>();
  #isChecking = false;
  #checked: WatchEvent | null = null;
  /** The first `caught-up` covers all writes before the watch, and so before the horizon. */
  #isCaughtUp = false;

  constructor(
    horizon: Horizon,
    take: () => WatchEvent | null,
    watch: Pick<Watch, "requestProgress"> & { readonly feed: Feed<WatchEvent> },
  ) {
    this.#horizon = horizon;
    this.#take = take;
    this.#watch = watch;
  }

  take(): WatchEvent | null {
    if (this.#isCaughtUp && this.#owed.size === 0) return this.#take();
    while (!this.#isChecking) {
      const checked = this.#checked;
      this.#checked = null;
      const event = checked ?? this.#take();
      if (event === null || event.kind === "renew") return event;
      if (event.kind === "caught-up") {
        this.#isCaughtUp = true;
        if (event.position >= this.#horizon.position) this.#owed.clear();
        if (this.#owed.size === 0) return event;
      } else if (checked === null && event.kind === "put" && this.#mayWithhold(event.entry)) {
        this.#check(event);
      } else {
        const skipped = this.#owed.delete(
          binaryString((event.kind === "put" ? event.entry : event).keyBytes),
        );
        // Replaces the `caught-up` that was dropped.
        if (this.#isCaughtUp && this.#owed.size === 0) this.#watch.requestProgress();
        return { ...event, ...skipped && { skipped }, ...this.#owed.size > 0 && { more: true } };
      }
    }
    return null;
  }

  #mayWithhold({ version }: Entry): boolean {
    return !this.#isCaughtUp && version <= this.#horizon.position;
  }

  #check(event: WatchEvent & { readonly kind: "put" }): void {
    const { feed } = this.#watch;
    this.#isChecking = true;
    this.#horizon.withholds(event.entry).then((isWithheld) => {
      if (isWithheld) this.#owed.add(binaryString(event.entry.keyBytes));
      else this.#checked = event;
      this.#isChecking = false;
      feed.wake();
    }, (error: unknown) => feed.fail(error));
  }
}
