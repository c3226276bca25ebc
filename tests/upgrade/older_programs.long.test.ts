/**
 * Programs written for the previous release keep working: the examples of its guides and its tests of the library, with the
 * source of today. Tests that look at more than the library offers are left out.
 */
import { needsRelease } from "../harness/older_release.ts";
import { runTestsOf } from "./older_tests.ts";

const commit = "604251765";

const tests = [
  "readme/guides",
  "readme/recipes",
  "readme/tenants",
  "library/counters",
  "library/reused_arguments",
  "library/sessions",
  "library/state_machine/calls",
  "library/state_machine/versions",
  "library/transact_scans",
  "library/worker",
  "edge/client/client",
  "edge/client/names",
  "edge/client/probe",
  "edge/mirror/mirror",
];

/** Expected failures. Each has its upgrade step in the changelog. */
const different: Readonly<Record<string, string>> = {
  "docs/building/embedding.md prints what its comments show": "it mounts a node without tokens for everyone",
  "a wrong comment, a line that never prints and a warning are noticed": "it passes an unknown option",
  "a token carries every kind of write to every kind of read elsewhere":
    "it deletes a prefix that ends inside a name",
  ...Object.fromEntries(["embedded", "client"].map((flavour) => [
    `${flavour} > a lost lease aborts the job's signal, is reported once, and the worker continues`,
    "it seeks past a running job",
  ])),
};

needsRelease(commit)(
  "the guides and library tests of 0.5.0 pass, except for the known differences",
  () => runTestsOf({ commit, tests, different }, 150),
);
