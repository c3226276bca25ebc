/** For tests of `transact` that need a concurrent writer. */
import { AsyncLocalStorage } from "node:async_hooks";

/** Runs another caller's write from within a function of `transact`, which would refuse it as its own. */
export const outside: <T>(work: () => T) => T = AsyncLocalStorage.snapshot();
