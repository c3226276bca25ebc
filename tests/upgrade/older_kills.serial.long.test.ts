/** The kill test of 0.1.0 gives each call 150 ms, so its writers make no progress on a busy machine. */
import { needsRelease } from "../harness/older_release.ts";
import { runTestsOf } from "./older_tests.ts";

needsRelease("d04397d")("programs of d04397d write exactly once while nodes are killed", () => {
  runTestsOf({ commit: "d04397d", tests: ["chaos/once"], different: {} }, 1);
}, 180_000);
