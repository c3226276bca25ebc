/** The code of watches, tails and deliveries. */
export { follow } from "./follow.ts";
export { remoteWatch } from "./watch.ts";
