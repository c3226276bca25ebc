/** The type of what `open` returns. */
import type { Extensions, Jobs, Purging, Queues } from "../../services/api.ts";
import type { CarillonWithAdmin } from "../admin/api.ts";

/**
 * What `open` returns, with every method. Use it for your own parameters and fields. `Carillon` has only the methods of the first
 * release, so that programs' own implementations of it stay valid. An embedded node is also a `LocalCarillon`.
 */
export type CarillonHandle = Queues & Jobs & CarillonWithAdmin & Extensions & Purging;
