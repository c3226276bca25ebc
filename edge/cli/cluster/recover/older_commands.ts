/** Nodes before 0.4.0 name the next command only in the text of an error. */
import { type CarillonError, restated } from "../../../../core/errors.ts";

const suggestion =
  /carillon (?:doctor|recover(?: --repair| --(?:lose|give-up) [^\s)]+)*)( --url| --restoring)?/g;

export function withCommandsCompleted(
  error: CarillonError,
  complete: (command: string) => string,
): CarillonError {
  const message = error.message.replace(
    suggestion,
    (command, isComplete) => isComplete ? command : complete(command),
  );
  return message === error.message ? error : restated(error, message);
}
