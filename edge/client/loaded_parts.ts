/** The whole client, for programs whose size does not matter, and whose files may be replaced while they run. */
import * as locks from "../../services/kv/lock.ts";
import * as streams from "./streams.ts";
import * as workers from "./workers.ts";
import * as jobs from "./jobs.ts";
import * as management from "./management.ts";
import type { Part } from "./part.ts";
import type { Parts } from "./parts.ts";
import * as passing from "./passing.ts";
import * as schedules from "./schedules.ts";

export const loadedParts: Parts = {
  management: loaded(management),
  locks: loaded(locks),
  schedules: loaded(schedules),
  jobs: loaded(jobs),
  passing: loaded(passing),
  streams: loaded(streams),
  workers: loaded(workers),
};

function loaded<Module>(module: Module): Part<Module> {
  return { loaded: module, use: (_transport, _limits, work) => work(module) };
}
