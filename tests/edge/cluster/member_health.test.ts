/** Which members count as sick. */
import { expect, test } from "bun:test";
import type { MemberView } from "../../../core/view.ts";
import { MemberHealth } from "../../../edge/cluster/controllers/member_health.ts";
import { founded } from "./regional.ts";

type State = Partial<MemberView> & {
  readonly isSilent?: boolean;
  readonly isFull?: boolean;
  readonly trimmed?: number;
};

/** The sickness of node 2 after 40 samples, before each of which the group decides ten entries. */
function sicknessAfter(stateAt: (sample: number) => State): string {
  let [sample, lastSeenAt] = [0, 0];
  const view = () => {
    const [decided, { isSilent = false, ...state }] = [1_000 + 10 * sample, stateAt(sample)];
    if (!isSilent) lastSeenAt = sample;
    const members = [{ node: 2, voting: true, voted: decided, decided, isDeaf: false, ...state }];
    return {
      groups: [{
        group: 1,
        coordinator: 1,
        acceptors: [1, 2, 3],
        decided,
        members,
        trimmed: state.trimmed ?? 0,
      }],
      peers: [{ node: 2, suspected: isSilent, lastSeenAt }],
    } as never;
  };
  const health = new MemberHealth({
    self: 1,
    topology: founded({ fra: 3 }),
    view,
    fullDisks: () => stateAt(sample).isFull ? [2] : [],
    after: () => () => {},
  });
  for (; sample < 40; sample++) health.sample();
  return health.view().sick?.map(({ symptom, ms }) => `${symptom} for ${ms / 1_000} s`).join() ?? "healthy";
}

test.each<[string, string, (sample: number) => State]>([
  ["is a little behind", "healthy", (at) => ({ decided: 980 + 10 * at })],
  ["has a disk that hangs", "stalled for 70 s", () => ({ voted: 1_000 })],
  [
    "has a disk that works for a moment in 12 s",
    "stalled for 62 s",
    (at) => ({ voted: 1_000 + 10 * (at - (at + 2) % 6) }),
  ],
  ["has room for a moment in 12 s", "disk-full for 76 s", (at) => ({ isFull: at % 6 > 0 })],
  ["has room again", "healthy", (at) => ({ isFull: at < 39 })],
  ["receives a state transfer", "stalled for 9 s", () => ({ decided: 0, trimmed: 500 })],
  ["loses ground", "slow for 72 s", (at) => ({ decided: at })],
  ["is catching up", "slow for 0 s", (at) => ({ decided: 20 * at })],
  ["receives nothing", "deaf for 78 s", () => ({ isDeaf: true })],
  ["never rejoins", "not-voting for 78 s", () => ({ voting: false })],
  ["has just begun to rejoin", "healthy", (at) => ({ voting: at < 38 })],
  ["is frozen most of the time", "intermittent for 76 s", (at) => ({ isSilent: at % 6 > 0 })],
  ["was, until half a minute ago", "healthy", (at) => ({ isSilent: at < 25 && at % 6 > 0 })],
  ["pauses now and then", "healthy", (at) => ({ isSilent: at % 4 === 3 })],
  ["was restarted twice", "healthy", (at) => ({ isSilent: at > 30 && at !== 35 })],
])("a member that %s is %s", (_, expected, stateAt) => {
  expect(sicknessAfter(stateAt)).toBe(expected);
});
