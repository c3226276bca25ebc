/**
 * A client whose token has few rights, and tries everything. It must be refused exactly what its grants do not cover, at
 * every node, wherever the data is. An operator keeps replacing its token, and one that was revoked must stop working.
 */
import type { Grant } from "../../../edge/security/credentials/record.ts";
import { hashOf } from "../../../edge/security/credentials/secret.ts";
import type { CallOptions } from "../../../services/api.ts";
import { demand } from "../../sim/oracle/violation.ts";
import type { Versions } from "../check/versions.ts";
import type { Client, Reply } from "../client.ts";
import type { Api } from "../fronts.ts";
import { follow, type Kit, type Users } from "./kit.ts";

type Right = "read" | "write";

/** The rights on the keys and logs with each prefix. They are in different groups, if there are two. */
const rights: Readonly<Record<string, readonly Right[]>> = {
  "a-tenant.": ["read", "write"],
  "z-tenant.": ["read", "write"],
  "a-shared.": ["read"],
  "z-shared.": ["read"],
  "a-foreign.": [],
  "z-foreign.": [],
};
const prefixes = Object.keys(rights);
const grants = prefixes.flatMap((prefix): Grant[] =>
  rights[prefix]!.includes("write")
    ? [{ kind: "keys", prefix, rights: ["write"] }, {
      kind: "logs",
      prefix,
      rights: ["read", "append", "manage"],
    }]
    : rights[prefix]!.includes("read")
    ? [{ kind: "keys", prefix, rights: ["read"] }, { kind: "logs", prefix, rights: ["read"] }]
    : []
);
const own = "a-tenant.";
const watched = `${own}watched`;

type Attempt = (api: Api, prefix: string, options: CallOptions) => Promise<unknown>;

/** What each call needs on the prefix; `never` if it also names what no grant covers. */
const attempts: Readonly<Record<string, readonly [Right | "never", Attempt]>> = {
  "get": ["read", ({ kv }, prefix, options) => kv.get(`${prefix}k`, options)],
  "getMany": ["read", ({ kv }, prefix, options) => kv.getMany([`${own}k`, `${prefix}k`], options)],
  "scan": ["read", ({ kv }, prefix, options) => kv.scan({ prefix, ...options })],
  "count": ["read", ({ kv }, prefix, options) => kv.count({ prefix, ...options })],
  "a wider scan": [
    "never",
    ({ kv }, prefix, options) => kv.scan({ prefix: prefix.slice(0, -1), ...options }),
  ],
  "a longer scan": ["never", ({ kv }, start, options) => kv.scan({ start, end: `${start[0]}.`, ...options })],
  "put": ["write", ({ kv }, prefix, options) => kv.put(`${prefix}k`, "1", options)],
  "increment": ["write", ({ kv }, prefix, options) => kv.increment(`${prefix}k`, 1, options)],
  "add": ["write", ({ kv }, prefix, options) => kv.add(`${prefix}added/`, "1", options)],
  "delete": ["write", ({ kv }, prefix, options) => kv.delete(`${prefix}k`, options)],
  "deleteRange": [
    "write",
    ({ kv }, prefix, options) => kv.deleteRange({ prefix: `${prefix}k` }, { ...options, insist: true }),
  ],
  "a read in a transaction": [
    "read",
    (api, prefix, options) => api.txn().put(`${own}k`, "1").get(`${prefix}k`).commit(options),
  ],
  "a check in a transaction": [
    "read",
    (api, prefix, options) => api.txn().check(`${prefix}k`, null).put(`${own}k`, "1").commit(options),
  ],
  "a write in a transaction": [
    "write",
    (api, prefix, options) => api.txn().get(`${own}k`).put(`${prefix}k`, "1").commit(options),
  ],
  "create": ["write", (api, prefix, options) => api.log(`${prefix}log`).create(options)],
  "append": ["write", (api, prefix, options) => api.log(`${prefix}log`).append("1", options)],
  "read": ["read", (api, prefix, options) => api.log(`${prefix}log`).read(options)],
  "take": ["never", (api, prefix, options) => api.log(`${prefix}log`).consumer("c").take(options)],
  "multicast": ["never", (api, _, options) => api.multicast(["g1"], "1", options)],
};

export class Tenants implements Users {
  readonly #kit: Kit;
  readonly #versions: Versions;
  /** The token in the nodes' configuration has this number. All earlier ones are revoked. */
  #current = 0;
  /** Tokens that were stored in the cluster, and whose revocation was acknowledged. */
  readonly #revoked: string[] = [];
  #stored: string | null = null;

  constructor(kit: Kit) {
    this.#kit = kit;
    this.#versions = kit.versions;
  }

  begin(): Promise<void>[] {
    // Watchers may miss these.
    for (const prefix of prefixes) this.#versions.unknownDeletion(`${prefix}k`, 0);
    this.#replaceToken();
    const [tenant, operator] = [this.#kit.client("tenant"), this.#kit.client("operator")];
    return [this.#use(tenant), this.#operate(operator), this.#store(this.#kit.client("issuer"))];
  }

  /** Every node must learn of a revocation, and have nothing that was written without a right. */
  async finish(client: Client): Promise<void> {
    for (const token of this.#revoked) {
      const ask = () => this.#ask(client, token, "get", own);
      for (let reply = await ask(); reply.ok || reply.code !== "unauthenticated"; reply = await ask()) {
        await client.pause(100);
      }
    }
    for (const prefix of prefixes.filter((prefix) => !rights[prefix]!.includes("write"))) {
      const ask = () => client.ask(({ kv }) => kv.scan({ prefix, timeoutMs: client.timeoutMs }));
      let reply = await ask();
      for (; !reply.ok; reply = await ask()) await client.pause(20);
      const [entry] = reply.value.entries;
      demand(entry === undefined, "access", () => `${entry!.key} was written without a right`);
    }
  }

  check(): void {}

  async #use(client: Client): Promise<void> {
    const { prng } = client;
    while (!client.closing) {
      await client.pause(40);
      client.moveOn();
      const number = this.#current - (prng.chance(0.1) ? 1 : 0);
      const isRevoked = number < this.#current;
      const stored = !isRevoked && prng.chance(0.5) ? this.#stored : null;
      // Several at a time, so that a batch has both allowed and forbidden calls.
      await Promise.all(Array.from({ length: prng.between(1, 3) }, async () => {
        const [name, prefix] = [prng.pick(Object.keys(attempts)), prng.pick(prefixes)];
        const isAllowed = (rights[prefix] as readonly string[]).includes(attempts[name]![0]);
        const reply = await this.#ask(client, stored ?? tokenOf(number), name, prefix);
        const say = (what: string) => () => `n${reply.node} ${what}: ${name} on ${prefix}`;
        if (reply.ok) {
          demand(!isRevoked, "access", say("has served a revoked token"));
          return demand(isAllowed, "access", say("has allowed what no grant covers"));
        }
        demand(reply.code !== "forbidden" || !isAllowed, "access", say("has forbidden what is granted"));
        demand(reply.code !== "not-found" || isAllowed, "access", say("has looked for what no grant covers"));
        const isValid = stored === null && number === this.#current;
        demand(reply.code !== "unauthenticated" || !isValid, "access", say("has refused a valid token"));
      }));
    }
  }

  /** Replaces the token while a watch is open with it, and then writes. The watch must not see that write. */
  async #operate(client: Client): Promise<void> {
    const { world } = this.#kit;
    while (!client.closing) {
      const [number, stop] = [this.#current, new AbortController()];
      const options = { signal: stop.signal };
      const source = { api: world.fronts.client(client.node, tokenOf(number)), incarnation: null };
      const watching = follow(world, source, {
        who: client.name,
        open: ({ kv }) => kv.watch({ key: watched }, options),
        options,
        expects: ["unauthenticated"],
      }, (change) => {
        const isLater = change.kind === "put" && Number(change.entry.text()) > number;
        demand(!isLater, "access", () => "a watch has continued after its token was revoked");
        return true;
      }).catch((error) => world.loop.fail(error));
      await client.pause(300);
      this.#replaceToken();
      await client.ask(({ kv }) => kv.put(watched, String(number + 1), { timeoutMs: client.timeoutMs }));
      await client.pause(50);
      stop.abort();
      await watching;
      client.moveOn();
    }
  }

  /** Creates tokens in the cluster, and revokes each after a while. */
  async #store(client: Client): Promise<void> {
    const options = { timeoutMs: client.timeoutMs };
    for (let number = 1; !client.closing; number++) {
      const name = `stored-${number}`;
      const created = await client.askEmbedded(({ admin }) => admin.createToken(name, { grants }, options));
      this.#stored = created.ok ? created.value.token : null;
      await client.pause(400);
      if (!created.ok) continue;
      const revoked = await client.askEmbedded(({ admin }) => admin.revokeCredential(name, options));
      if (revoked.ok) this.#revoked.push(created.value.token!);
    }
  }

  #replaceToken(): void {
    this.#kit.world.fronts.configure({ name: "tenant", hash: hashOf(tokenOf(++this.#current)), grants });
  }

  #ask(client: Client, token: string, name: string, prefix: string): Promise<Reply<unknown>> {
    // The callers compare these refusals with the grants.
    const refusals = ["unauthenticated", "forbidden", "not-found"] as const;
    const lacksTimestamps = this.#kit.world.plan.topology.order.merge === "rr";
    return client.askAs(
      token,
      (api) => attempts[name]![1](api, prefix, { timeoutMs: client.timeoutMs }),
      lacksTimestamps && name.endsWith("in a transaction") ? [...refusals, "no-spanning-group"] : refusals,
    );
  }
}

function tokenOf(number: number): string {
  return `the-token-of-the-tenant-${number}`;
}
