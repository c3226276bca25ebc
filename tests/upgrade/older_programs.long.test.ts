/**
 * Programs written for an earlier release keep working: its own tests of the library, with the source of today. Tests that
 * look at more than the library offers are left out.
 */
import { sample } from "../harness/exhaustive.ts";
import { needsRelease } from "../harness/older_release.ts";
import { runTestsOf } from "./older_tests.ts";

/** Expected failures, and why each breaks no program. */
const differentFrom010: Readonly<Record<string, string>> = {
  "a connection that breaks after a write was sent leaves it unknown, and nobody else is asked":
    "a client probes a node before its first write, so the connection breaks before anything is sent",
  "a node that says nothing is not asked first again": "the same",
  "without a key nobody asks again": "the same",
  "a write that certainly did not happen goes to the next node": "the same: there is one request more",
  "the next node is asked first, and the deadline ends it":
    "after a broken connection, a client probes whether the port expects TLS: one request more",
  "a stream goes on behind the last event when its connection breaks, at the same node":
    "the records are the same, but the reconnect has one more parameter, which detects reused offsets",
  "a directory belongs to one node at a time":
    "a second open in one process was wrongly blamed on another process, and now shares the one node",
  "a server that is no node is told apart from one": "the message differs, but not the error code",
  "what cannot be is refused with a sentence": "the same",
  "a node that cannot get ready in time says what it waits for": "the same",
  "a node with peers needs its key and everybody's, and another one's do not do": "the same",
};

const differentFrom020: Readonly<Record<string, string>> = {
  ...Object.fromEntries(
    ["embedded", "client"].flatMap((flavour) =>
      [9, 10, 11].map((call) => [
        `${flavour} > refuses end in call ${call}`,
        "a prefix closes the range, so an undefined end was wrongly refused",
      ])
    ),
  ),
  "HTTP refuses DELETE /v1/kv?start=&end=u with {}": "a deletion from the empty key was wrongly refused",
  "the command line refuses kv del --start= --end m": "the same",
  "a stream resumes after the last event when its connection breaks, at the same node":
    "the records are the same, but the reconnect has one more parameter",
};

const differentFrom030: Readonly<Record<string, string>> = {
  "a stream resumes after the last event when its connection breaks, at the same node":
    "the records are the same, but a tail that accepts CBOR has the parameter `follow`",
};

const releases = [{
  commit: "d04397d",
  tests: ["edge/client", "edge/client_again", "edge/open"],
  different: differentFrom010,
  passesMin: 24,
}, {
  commit: "337f80f8",
  tests: sample(6, [
    "library/counters",
    "library/destructive",
    "library/reused_arguments",
    "library/worker",
    "edge/client/client",
    "edge/client/names",
    "edge/client/probe",
    "edge/mirror/mirror",
    "library/sessions",
    "library/state_machine/calls",
    "library/state_machine/versions",
    "library/transact_writes",
  ]),
  different: differentFrom030,
}, {
  commit: "1c42a026",
  tests: sample(6, [
    "library/counters",
    "library/destructive",
    "library/reused_arguments",
    "edge/client/client",
    "edge/client/names",
    "edge/client/probe",
    "edge/mirror/mirror",
    "library/sessions",
    "library/state_machine/calls",
    "library/transact_writes",
  ]),
  different: {
    ...differentFrom030,
    "each partition stores only its own command, and exchanged values reach all":
      "the results are the same, but it counts the log's records, which now include notes of the exchanges",
  },
}, {
  commit: "a419f3e2",
  tests: [
    "library/counters",
    "library/destructive",
    "library/reused_arguments",
    "edge/client/client",
    "edge/client/names",
    "edge/client/probe",
  ],
  different: differentFrom020,
}];

for (const release of releases) {
  needsRelease(release.commit)(
    `the library tests of ${release.commit} pass, except for the known differences`,
    () => runTestsOf(release, release.passesMin ?? 26),
    360_000,
  );
}
