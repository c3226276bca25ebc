/** Machines and a cluster in memory, behind the `Driver` interface. It records every outage that a rollout causes. */
import { CarillonError } from "../../../../core/errors.ts";
import type { DeployNode } from "../../../../edge/cli/deploy/platform.ts";
import type { Driver, NodeState } from "../../../../edge/cli/rollout/driver.ts";
import type { NodeFiles } from "../../../../edge/cli/rollout/node_files.ts";
import { type Ledger, type Records, Rollout } from "../../../../edge/cli/rollout/rollout.ts";
import type { Ran } from "../../../../edge/runtime/subprocess.ts";
import { later, sleep } from "../../../../edge/util/timer.ts";

const clock = { mono: (): number => performance.now(), after: later };

export interface Box {
  state: NodeState;
  /** The release that is installed, and the one that runs. */
  installed: number;
  runs: number;
  startedAt: number;
  serial: string;
  invitation?: string | undefined;
  mark?: string | undefined;
  /** It runs, but reports this. */
  notReady?: string | undefined;
  /** What every command on it returns. */
  failure?: Ran | undefined;
  /** The same, for `carillon status` only. */
  statusFailure?: Ran | undefined;
}

export const noSsh: Ran = { code: 255, stdout: "", stderr: "ssh: connect to host: No route to host" };
const startMs = 3_000;

export function nodesOf(region: string, more: Partial<DeployNode> = {}): DeployNode[] {
  return [1, 2, 3].map((number) => {
    const name = `${region}-${number}`;
    return { name, region, link: `${name}:4101`, http: `https://${name}:4100`, ...more };
  });
}

export class Fleet implements Driver, Records {
  readonly label = "c";
  nodes: DeployNode[];
  regions: { name: string }[];
  /** What the directory has. */
  release = 1;
  serial = "first";
  /** The nodes whose key it has not got. */
  rotated: string[] = [];
  readonly invitations = new Map<string, string>();
  readonly unscraped = new Set<string>();

  readonly boxes = new Map<string, Box>();
  version = 0;
  readonly members = new Map<string, { region: string; state: string; invitation?: string }>();
  /** Acceptors by group. */
  readonly groups = new Map<string, string[]>();
  /** Groups without a coordinator, although their nodes report ready, as they do for another region's group. */
  leaderless: string[] = [];
  /** Nodes that also run on a machine that the directory does not name. */
  elsewhere: string[] = [];
  /** How long a call takes to fail on a machine with `failure`. */
  failureMs = 0;
  /** A release whose nodes never become ready. */
  brokenRelease = 0;
  /** One whose nodes exit when they start. */
  crashingRelease = 0;
  /** A node whose check refuses the files. */
  refusing = "";
  ledger: Ledger = {
    review: () => Promise.resolve(),
    record: () => Promise.resolve(),
    isAltered: () => false,
    previousOf: (_, { name }) => {
      const [before, now] = [this.box(name).runs, this.release];
      return Promise.resolve(
        [0, now].includes(before) ? null : (use) => {
          this.release = before;
          return use(this).finally(() => this.release = now);
        },
      );
    },
  };
  #isFounded = false;

  readonly actions: string[] = [];
  readonly said: string[] = [];
  readonly outages: string[] = [];
  /** The rollout dies at this call of the driver, before or after its effect. */
  diesAt: { call: number; isAfter: boolean } | null = null;
  calls = 0;

  constructor(regions: readonly string[]) {
    this.nodes = regions.flatMap((region) => nodesOf(region));
    this.regions = regions.map((name) => ({ name }));
    this.found();
  }

  /** Forgets the cluster, and wipes all machines. */
  found(): void {
    for (const map of [this.boxes, this.members, this.groups]) map.clear();
    [this.version, this.#isFounded] = [0, false];
    for (const { name, region } of this.nodes.filter(({ isInvited }) => !isInvited)) {
      this.members.set(name, { region: region!, state: "member" });
      this.groups.set(region!, [...this.groups.get(region!) ?? [], name]);
    }
  }

  box(name: string): Box {
    if (!this.boxes.has(name)) this.wipe(name);
    return this.boxes.get(name)!;
  }

  wipe(name: string): void {
    this.boxes.set(name, { state: "absent", installed: 0, runs: 0, startedAt: 0, serial: "" });
  }

  remove(name: string): void {
    this.version++;
    this.members.delete(name);
    for (const [group, acceptors] of this.groups) {
      this.groups.set(
        group,
        acceptors.filter((one) => one !== name),
      );
    }
  }

  node(name: string): DeployNode {
    return this.nodes.find((node) => node.name === name)!;
  }

  async run(
    steps: (rollout: Rollout) => Promise<void>,
    { owner = "me", isDryRun = false, ended = "" } = {},
  ): Promise<void> {
    const rollout = new Rollout({
      driver: this,
      records: this,
      ledger: this.ledger,
      owner: { name: owner, hasEnded: (name) => name === ended },
      clock,
      limitMs: 60_000,
      isDryRun,
      say: (line) => void this.said.push(line),
    });
    try {
      await steps(rollout);
    } finally {
      await rollout.end();
    }
  }

  isReady(name: string): boolean {
    return this.#responds(name) && this.#reasons(name).length === 0;
  }

  hasInvitation(node: string): Promise<boolean> {
    return Promise.resolve(this.invitations.has(node));
  }

  saveInvitation(node: string, invitation: string | null): Promise<void> {
    return this.#call(() =>
      void (invitation === null ? this.invitations.delete(node) : this.invitations.set(node, invitation))
    );
  }

  keysOf(node: string): Promise<readonly string[]> {
    return Promise.resolve(this.rotated.includes(node) ? ["earlier"] : [node]);
  }

  serialOf(): Promise<string> {
    return Promise.resolve(this.serial);
  }

  setScraped(node: string, isScraped: boolean): Promise<void> {
    if (isScraped) this.unscraped.delete(node);
    else this.unscraped.add(node);
    return Promise.resolve();
  }

  stateOf({ name }: DeployNode): Promise<NodeState> {
    return this.#on(name, (box) => box.state);
  }

  mayHaveData({ name }: DeployNode): Promise<boolean> {
    return this.#on(name, (box) => box.runs > 0);
  }

  isCurrent({ name }: DeployNode): Promise<boolean> {
    return this.#on(name, (box) => box.runs === this.release);
  }

  filesOf(): Promise<NodeFiles> {
    return Promise.resolve(new Map());
  }

  saveReceipt(): Promise<void> {
    return Promise.resolve();
  }

  check(nodes: readonly DeployNode[]): Promise<void> {
    return this.#call(() => {
      if (nodes.some(({ name }) => name === this.refusing)) {
        throw new CarillonError("config", "Cannot use the files");
      }
    });
  }

  crashOf({ name }: DeployNode): Promise<string | null> {
    return this.#on(name, (box) => box.runs === this.crashingRelease ? "the port is in use" : null);
  }

  install({ name }: DeployNode): Promise<void> {
    return this.#on(name, (box) => {
      Object.assign(box, {
        installed: this.release,
        serial: this.serial,
        invitation: this.invitations.get(name),
      });
      if (box.state === "absent") box.state = "stopped";
    });
  }

  restart({ name }: DeployNode): Promise<void> {
    return this.#on(name, (box) => {
      this.#stop(name, box.state === "running" ? "restart" : "start");
      Object.assign(box, {
        state: box.installed === this.crashingRelease ? "stopped" : "running",
        runs: box.installed,
        startedAt: clock.mono(),
        notReady: undefined,
      });
      const member = this.members.get(name);
      if (member?.state !== "invited" || member.invitation !== box.invitation) return;
      member.state = "member";
      this.groups.get(member.region)?.push(name);
    });
  }

  amend({ name }: DeployNode): Promise<void> {
    return this.#on(name, (box) => {
      this.actions.push(`amend ${name}`);
      box.installed = box.runs = this.release;
    });
  }

  sendCertificate({ name }: DeployNode): Promise<void> {
    return this.#on(name, (box) => {
      this.actions.push(`certificate ${name}`);
      const { serial } = this;
      later(2_000, () => Object.assign(box, { serial, statusFailure: undefined }));
    });
  }

  retire({ name }: DeployNode): Promise<void> {
    return this.#on(name, () => {
      this.#stop(name, "retire");
      this.wipe(name);
    });
  }

  logOf({ name }: DeployNode): string {
    return `log ${name}`;
  }

  async exec({ name }: DeployNode, script: string): Promise<Ran> {
    if (this.box(name).failure !== undefined) await sleep(clock, this.failureMs);
    return await this.#call(() => {
      const box = this.box(name);
      if (box.failure !== undefined) return box.failure;
      if (box.state !== "running") return { code: 1, stdout: "", stderr: "no such container" };
      if (script.startsWith("carillon ")) return this.#command(name, script.split(" ").slice(1));
      if (box.mark === /!= (\S+) \] \|\| rm/.exec(script)?.[1]) box.mark = undefined;
      box.mark ??= /ln -s (\S+)/.exec(script)?.[1];
      return { code: 0, stdout: `${box.mark}\n`, stderr: "" };
    });
  }

  #command(via: string, words: readonly string[]): Ran {
    const json = (value: unknown, code: number = 0): Ran => ({
      code,
      stdout: `${JSON.stringify(value)}\n`,
      stderr: "",
    });
    const [first, second, operand = ""] = words;
    if (first === "rollout") return json({ serial: this.box(via).serial, expires: "later" });
    if (first === "recover") return json({ error: { because: { kind: "nothing-lost" } } }, 2);
    const node = second === "--url" ? new URL(operand).hostname : via;
    if (!this.#responds(node)) return json({ error: { message: "no server is listening" } }, 5);
    if (first === "status") {
      const nodes = [...this.members.keys()].map((name) => ({
        name,
        connected: this.#responds(name) || this.elsewhere.includes(name),
      }));
      const hasQuorum = (acceptors: readonly string[]): boolean =>
        2 * nodes.filter(({ name, connected }) => connected && acceptors.includes(name)).length >
          acceptors.length;
      const groups = [...this.groups].map(([name, acceptors], id) => ({
        id,
        name,
        acceptors,
        coordinator: this.leaderless.includes(name) || !hasQuorum(acceptors) ? null : node,
      }));
      const isDrained = this.members.get(node)?.state === "drained";
      const notReadyReasons = [
        ...this.#reasons(node).map((text) => ({ kind: "other", text })),
        ...isDrained ? [{ kind: "drained", text: "this node is drained" }] : [],
      ];
      const notReady = notReadyReasons.map(({ text }) => text);
      return this.box(node).statusFailure ?? json({ node, nodes, groups, notReady, notReadyReasons });
    }
    if (second === "drain") {
      const name = operand.replace("node:", "");
      return this.members.has(name) ? json({ reasons: this.#objections(name) }) : json({ error: {} }, 2);
    }
    if (second === "ls") return json(this.#config());
    this.actions.push(`${first} ${second} ${operand}`);
    this.version++;
    if (second === "remove") this.remove(operand);
    if (second === "add") this.groups.set(operand, this.#namesIn(operand));
    if (second !== "invite") return json({});
    if (this.members.get(operand)?.state === "member") {
      return json({ error: { message: "it already exists" } }, 2);
    }
    const invitation = `ci1_${this.version}`;
    this.members.set(operand, { region: words[4]!, state: "invited", invitation });
    return json({ invitation });
  }

  /** The answer of `nodes drain --ask`. */
  #objections(node: string): { kind: string; text: string }[] {
    const unwell = (names: Iterable<string>): string[] =>
      [...names].filter((name) => name !== node && !this.isReady(name));
    return [...this.groups].filter(([, acceptors]) =>
      acceptors.includes(node) && unwell(acceptors).length > 0 &&
      2 * (acceptors.length - 1 - unwell(acceptors).length) <= acceptors.length
    ).map(([group, acceptors]) => ({
      kind: "quorum-at-risk",
      text: `group ${group} would lose its quorum: ${unwell(acceptors).join(", ")} is away`,
    }));
  }

  #namesIn(region: string): string[] {
    return [...this.members].flatMap(([name, member]) => member.region === region ? [name] : []);
  }

  #config(): unknown {
    const regions = new Set([...this.members.values()].map(({ region }) => region));
    return {
      version: this.version,
      pending: [],
      nodes: [...this.members].map(([name, member]) => ({
        name,
        ...member,
        keys: [name],
        link: `${name}:4101`,
        http: `https://${name}:4100`,
      })),
      groups: [...this.groups].map(([name, acceptors], id) => {
        const quorum = Math.floor(acceptors.length / 2) + 1;
        return { id, name, acceptors, learners: acceptors, q1: quorum, q2: quorum };
      }),
      regions: [...regions].map((name) => ({
        name,
        nodes: this.#namesIn(name),
        groups: this.groups.has(name) ? [name] : [],
        policy: this.groups.has(name) ? { group: name } : null,
      })),
    };
  }

  #responds(name: string): boolean {
    const { state, startedAt } = this.box(name);
    const isMember = ["member", "drained"].includes(this.members.get(name)?.state ?? "");
    return state === "running" && isMember && clock.mono() - startedAt >= startMs / 2;
  }

  #reasons(name: string): string[] {
    const box = this.box(name);
    this.#isFounded ||= [...this.members.keys()].every((one) => this.#responds(one));
    if (!this.#isFounded) return ["a new cluster needs all acceptors"];
    if (box.runs === this.brokenRelease) return ["it is broken"];
    return clock.mono() - box.startedAt < startMs ? ["it replays its log"] : [box.notReady ?? []].flat();
  }

  #stop(name: string, action: string): void {
    this.actions.push(`${action} ${name}`);
    this.box(name).mark = undefined;
    if (!this.isReady(name)) return;
    for (const [group, acceptors] of this.groups) {
      const left = acceptors.filter((one) => one !== name && this.isReady(one)).length;
      if (acceptors.includes(name) && left * 2 <= acceptors.length) {
        this.outages.push(`${group} without ${name}`);
      }
    }
  }

  #on<T>(name: string, effect: (box: Box) => T): Promise<T> {
    return this.#call(() => {
      const box = this.box(name);
      if (box.failure === undefined) return effect(box);
      throw new CarillonError("internal", `Cannot check ${name}: ${box.failure.stderr}`);
    });
  }

  async #call<T>(effect: () => T): Promise<T> {
    await sleep(clock, 100);
    const call = ++this.calls;
    const { diesAt } = this;
    if (diesAt === null || call < diesAt.call) return effect();
    if (call === diesAt.call && diesAt.isAfter) effect();
    throw new Error("killed");
  }
}
