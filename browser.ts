/**
 * The Carillon client for web pages. It has the interface of `@carillon/carillon/client`, but downloads the code of
 * `admin`, `place`, `locate`, `purge`, `revert`, `lock`, `consume`, `work`, `fetch` and streams on first use.
 *
 * @module
 */
import { checkConnectOptions } from "./edge/client/check_options.ts";
import { lazyParts } from "./edge/client/parts.ts";
import { type ClientOptions, connectWith } from "./edge/client/remote.ts";
import type { CarillonHandle } from "./edge/library/handle.ts";
import { checked } from "./edge/library/checked.ts";

export type * from "./client.ts";
export { CarillonError } from "./core/errors.ts";
export { version } from "./edge/version.ts";

/** Like the client's `open`. A call whose code cannot be downloaded throws `unreachable` or `timeout`, with the outcome `none`. */
export function open(
  urls: string | readonly string[],
  options: ClientOptions = {},
): Promise<CarillonHandle> {
  return new Promise((resolve) => {
    checkConnectOptions(options);
    resolve(checked(connectWith(lazyParts, urls, options)));
  });
}
