/** 0.4.0 lists the queues, but refuses the parameter `schedules`. */
import { CarillonError } from "../../core/errors.ts";

export function explainSchedules(cause: CarillonError): never {
  if (cause.code !== "bad-request" || !cause.message.includes('"schedules"')) throw cause;
  const why = "the node runs an earlier release; upgrade all nodes, or list those of one log";
  throw new CarillonError("joining", `Cannot list the schedules of all logs: ${why}`, { cause });
}
