/** tools/test.ts loads this before the tests, so that fast-check follows TEST_SEED too. */
import * as fc from "fast-check";
import { testSeed } from "./seed.ts";

fc.configureGlobal({ seed: testSeed });
