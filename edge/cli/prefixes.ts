/** Common mistakes in the prefix of a command that cannot be undone. */
import type { Call } from "./command.ts";

/** Grants and `regions ls` write a prefix as `PREFIX*`. Taken literally, it would report success and change no key. */
export function refuseWildcard(call: Call, prefix: string | undefined): void {
  if (prefix === undefined || !prefix.endsWith("*")) return;
  call.fail(`the prefix ${JSON.stringify(prefix)} covers the keys that begin with it, so remove the "*"`);
}
