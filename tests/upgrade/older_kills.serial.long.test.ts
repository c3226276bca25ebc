/** The kill tests of 0.1.0 give a call 150 ms and a node's start 15 s, which a busy machine exceeds. */
import { needsRelease } from "../harness/older_release.ts";
import { runTestsOf } from "./older_tests.ts";

needsRelease("d04397d")(
  "programs of d04397d write exactly once and miss no change while nodes are killed",
  () => {
    runTestsOf({ commit: "d04397d", tests: ["chaos/once", "chaos/watch"], different: {} }, 2);
  },
  240_000,
);
