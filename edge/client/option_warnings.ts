/** Warns about the options of `open(url)` that a client would ignore. */
import type { Known } from "../../services/operations/options.ts";
import type { ConnectOptions } from "./remote.ts";
import { checkOptions } from "../util/warnings.ts";

const connect: Known<ConnectOptions> = {
  token: true,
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
  checkOptions("open(url)", options, connect);
}
