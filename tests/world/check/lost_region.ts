/**
 * The promise for three or more regions: if the loss of one is the only fault, a call that does not need it succeeds, at most
 * three seconds later than usual.
 */
import type { Millis } from "../../../core/ids.ts";
import { regionsOf } from "../features/faults.ts";
import { has } from "../features/feature.ts";
import type { World } from "../world.ts";
import type { Scope } from "./availability.ts";
import type { Causes } from "./causes.ts";

export const pauseMsMax: Millis = 3_000;
/** A sale takes one and a half, and one more for a miss and for the first contact. Its predecessors must be ready too. */
const roundTripsMax = 4;
const slackMs: Millis = 100;

export class LostRegion {
  readonly #world: World;
  readonly #causes: Causes;

  constructor(world: World, causes: Causes) {
    this.#world = world;
    this.#causes = causes;
  }

  /** How long a call may take without a fault. */
  get usualMs(): Millis {
    const { plan } = this.#world;
    return has(plan, "lost-region") ? 2 * roundTripsMax * plan.distanceMs + slackMs : this.#causes.calmCallMs;
  }

  /** Whether the promise covers the call. A key that is moving needs more than its owner. */
  spares(scope: Scope): boolean {
    const { plan } = this.#world;
    const { availability, availability: { disturbances } } = this.#causes;
    if (!has(plan, "region-outage") || plan.faults.some(({ at }) => at !== plan.faults[0]!.at)) return false;
    if (!availability.isArbitrated(scope) || availability.isChanging(scope)) return false;
    const regions = regionsOf(plan);
    const isCalm = (some: readonly number[][]): boolean =>
      !disturbances.some(some.flat(), ({ until }) => scope.calledAt <= until);
    const lost = regions.find((one) => isCalm(regions.filter((other) => other !== one)));
    return regions.length > 2 && !isCalm(regions) && lost !== undefined &&
      scope.nodes!.every((node) => !lost.includes(node)) && !availability.lacksQuorum(scope) &&
      !availability.mayBeForwardedTo(lost, scope);
  }

  /** For a call that it spares. Once the others have noticed the loss, only the region's return or a change can delay them. */
  allowedMs(scope: Scope, meetsChange: boolean): Millis {
    const mayPause = meetsChange || this.#causes.availability.meetsFailOver(scope);
    return this.usualMs + (mayPause ? pauseMsMax : 0);
  }
}
