/**
 * Mirrors: a copy of a key range in your own sink. It needs only the public interface, so it runs wherever the client does.
 *
 * @module
 */
export { CarillonError } from "./edge/mirror/api.ts";
