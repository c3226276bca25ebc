/** What 0.4.0 refuses of schedules, although it has their routes. */
import { CarillonError } from "../../core/errors.ts";

/** For the list of queues with `schedules`. */
export function explainSchedules(cause: CarillonError): never {
  if (cause.code !== "bad-request" || cause.facts["parameter"] !== "schedules") throw cause;
  throw needsUpgrade("list the schedules of all logs", "list those of one log", cause);
}

/** For a name that this client has found valid. */
export function explainName(cause: CarillonError): never {
  if (cause.code !== "bad-request" || !cause.message.includes("as the name of a schedule")) throw cause;
  throw needsUpgrade('use ":" or "/" in the name of a schedule', "choose another name", cause);
}

function needsUpgrade(what: string, instead: string, cause: CarillonError): CarillonError {
  const why = `the node runs an earlier release; upgrade all nodes, or ${instead}`;
  return new CarillonError("joining", `Cannot ${what}: ${why}`, { cause });
}
