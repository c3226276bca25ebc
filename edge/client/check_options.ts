/** Refuses the options of `open(url)` that a client would ignore, and a runtime that is too old for it. */
import type { Known } from "../../services/operations/options.ts";
import type { ConnectOptions } from "./remote.ts";
import { checkOptions } from "../util/check_options.ts";
import { checkStandardLibrary } from "../runtime/standard_library.ts";

const connect: Known<ConnectOptions> = {
  token: (value, call) =>
    value === undefined || value === null
      ? `${call} got token: ${value}; is an environment variable unset? To connect without a token, leave the option out`
      : null,
  allowHttp: true,
  ca: true,
  quietMs: true,
  send: true,
  onClose: true,
  batch: true,
  nearest: true,
  discover: true,
  backOff: true,
};

export function checkConnectOptions(options: unknown): void {
  checkStandardLibrary();
  checkOptions("open(url)", options, connect);
}
