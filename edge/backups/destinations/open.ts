/** Opens the destination at a location. */
import type { Destination, DestinationOptions } from "./destination.ts";
import { Directory } from "./directory.ts";
import type { Location } from "./location.ts";
import { Bucket } from "./s3.ts";

/** Contacts nothing yet. */
export function openDestination(location: Location, options: DestinationOptions): Destination {
  return location.kind === "s3" ? new Bucket(location, options) : new Directory(location.path);
}
