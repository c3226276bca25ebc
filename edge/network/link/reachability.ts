/** Logs that a peer is unreachable, once per reason, and that it is reachable again. */
import type { Millis } from "../../../core/ids.ts";

/** Shorter outages are not logged: nodes start one after the other, so a peer may be briefly absent. */
const tellMs = 3_000;

export class Reachability {
  readonly #peer: string;
  readonly #tell: (message: string) => void;
  #failingSince: Millis | null = null;
  /** The reason that was last logged. */
  #told = "";

  /** `peer`: as in "Cannot reach …". */
  constructor(peer: string, tell: (message: string) => void) {
    this.#peer = peer;
    this.#tell = tell;
  }

  get failingSince(): Millis | null {
    return this.#failingSince;
  }

  works(): void {
    this.#failingSince = null;
    if (this.#told !== "") this.#tell(`Connected to ${this.#peer} again`);
    this.#told = "";
  }

  /** `immediately`: log without waiting, because the failure is not transient. */
  fails(reason: string, now: Millis, immediately: boolean = false): void {
    this.#failingSince ??= now;
    if (reason === this.#told || !immediately && now - this.#failingSince < tellMs) return;
    this.#told = reason;
    this.#tell(`Cannot reach ${this.#peer}: ${reason}`);
  }
}
