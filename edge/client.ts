/** The client with all its parts. It has no dynamic import, which some builds and service workers refuse. */
import type { Extensions } from "../services/api.ts";
import type { CarillonWithAdmin } from "./admin/api.ts";
import { loadedParts } from "./client/loaded_parts.ts";
import { type ClientOptions, connectWith, type Path } from "./client/remote.ts";
import type { Pass } from "./requests/send.ts";

export { baseOf, type ClientOptions, type ConnectOptions } from "./client/remote.ts";

/** See `connectWith`. */
export function connect(
  urls: string | readonly string[],
  options?: ClientOptions,
  pass?: Pass,
  path?: Path,
): CarillonWithAdmin & Extensions {
  return connectWith(loadedParts, urls, options, pass, path);
}
