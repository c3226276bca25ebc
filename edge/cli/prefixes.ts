/** Common mistakes in the prefix of a command that cannot be undone. */
import type { Call } from "./command.ts";

/** Grants and `regions ls` write a prefix as `PREFIX*`. Taken literally, it would report success and change no key. */
export function refuseWildcard(call: Call, prefix: string | undefined): void {
  if (prefix === undefined || !prefix.endsWith("*")) return;
  call.fail(`the prefix ${JSON.stringify(prefix)} covers the keys that begin with it, so remove the "*"`);
}

/** Whether a prefix ends in the middle of a name, as `tenant/4` does, which also covers `tenant/42/`. */
export function lacksSeparator(prefix: string): boolean {
  return /[\p{L}\p{N}]$/u.test(prefix);
}

/** Says what else a prefix without a separator covers. */
export function alsoCovered(prefix: string): string {
  return `the prefix ${JSON.stringify(prefix)} does not end with "/", so it also covers keys such as ${
    JSON.stringify(`${prefix}2/…`)
  }`;
}
