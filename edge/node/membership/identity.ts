/** The node keys of this node and its peers, from the options. They can change at run time. */
import { CarillonError } from "../../../core/errors.ts";
import type { NodeId } from "../../../core/ids.ts";
import type { Topology } from "../../../core/topology.ts";
import { hasLeft } from "../../cluster/document/document.ts";
import { checkJoins, checkKeys, joinOf, type NodeKeys, withoutKeys } from "../../config/keys.ts";
import { type Identity, Roster } from "../../network/link/keys/identity.ts";
import { type KeyPair, keyText, parseKey } from "../../network/link/keys/key.ts";
import { parseToken } from "../../network/link/join/token.ts";
import type { JoinListing } from "../../network/link/keys/joins.ts";
import { checkToken, readTokenFile } from "../../network/link/join/token_file.ts";
import { checkListed, makeKeyFile, readKeyFile } from "../../network/link/keys/key_file.ts";
import { parseKeyFile } from "../../network/link/keys/node_key.ts";
import { type JoinFacts, OwnJoins } from "./joins.ts";
import type { NodeOptions, PublicKeys } from "../options.ts";
import { nameOf } from "../../health/status.ts";
import type { Runtime } from "../../runtime.ts";

type KeyOptions = NodeOptions & { readonly runtime: Runtime };

/** The public keys added to and removed from a node. */
export interface KeyChange {
  readonly node: NodeId;
  readonly added: readonly string[];
  readonly gone: readonly string[];
}

export class OwnIdentity implements Identity {
  readonly self: NodeId;
  readonly cluster: string;
  readonly roster: Roster;
  readonly joins: OwnJoins;
  /** Set once the node runs. */
  time?: () => number;
  onUnlisted?: (claimed: NodeId) => void;
  readonly #options: KeyOptions;
  readonly #topology: Topology;
  #facts: JoinFacts;

  private constructor(options: KeyOptions, { topology, self, facts, joins }: {
    readonly topology: Topology;
    readonly self: NodeId;
    readonly facts: JoinFacts;
    readonly joins: OwnJoins;
  }) {
    this.#options = options;
    this.#topology = topology;
    this.#facts = facts;
    this.joins = joins;
    this.self = self;
    this.cluster = topology.cluster;
    this.roster = new Roster(this.#keys());
    joins.onLearned = () => this.roster.replace(this.#keys());
  }

  /** Throws CarillonError `config` for keys that are missing, damaged, readable by others, or not this node's. */
  static async of(options: KeyOptions, topology: Topology, self: NodeId): Promise<OwnIdentity> {
    const facts = await factsOf(options, { keys: options.keys ?? {}, topology, self, starts: true });
    const disk = options.data === undefined ? null : await options.runtime.openDisk(options.data);
    return new OwnIdentity(options, {
      topology,
      self,
      facts,
      joins: await OwnJoins.open(topology, disk, facts),
    });
  }

  readonly hasLeft = (node: NodeId): boolean => hasLeft(this.#topology, node);

  /** This node can authenticate with any of these keys. */
  get keys(): readonly KeyPair[] {
    return this.#facts.held;
  }

  /** Applies the new lists and reloads the key file. Throws as `of` does, in which case nothing changes. */
  async change(
    keys: PublicKeys,
  ): Promise<{ readonly changes: readonly KeyChange[]; readonly heldChanged: boolean }> {
    const topology = this.#topology;
    const next = await factsOf(this.#options, { keys, topology, self: this.self, starts: false });
    const before = this.#facts;
    const changes = topology.nodes.flatMap(({ id, name }) => {
      const [old, young] = [before.listed.get(name) ?? [], next.listed.get(name) ?? []];
      const added = young.filter((key) => !old.includes(key));
      const gone = old.filter((key) => !young.includes(key));
      return added.length + gone.length === 0 ? [] : [{ node: id, added, gone }];
    });
    const heldChanged = textsOf(next.held) !== textsOf(before.held);
    // An unchanged key keeps its object identity, because links cache derived keys by that object.
    const held = next.held.map((pair) =>
      before.held.find(({ publicKey }) => keyText(publicKey) === keyText(pair.publicKey)) ?? pair
    );
    this.#facts = { ...next, held };
    this.joins.replace(this.#facts);
    // This is needed even if only the order of keys or this node's own keys changed.
    this.roster.replace(this.#keys());
    return { changes, heldChanged };
  }

  /** The keys that are listed, and those learned under tokens that are listed. */
  #keys(): ReadonlyMap<NodeId, readonly Uint8Array[]> {
    return new Map(this.#topology.nodes.map(({ id, name }) => {
      const learned = this.joins.learnedOf(id);
      const listed = (this.#facts.listed.get(name) ?? []).flatMap((key) => parseKey(key) ?? []);
      return [id, learned === null ? listed : [...listed, learned]];
    }));
  }
}

/** Throws CarillonError `config` for keys that cannot be used. */
async function factsOf(
  options: KeyOptions,
  { keys, topology, self, starts }: {
    readonly keys: PublicKeys;
    readonly topology: Topology;
    readonly self: NodeId;
    readonly starts: boolean;
  },
): Promise<JoinFacts> {
  const all = listed(keys, topology);
  checkJoins(all, options.links?.driver ?? "auto");
  const name = nameOf(topology.nodes)(self);
  const join = joinOf(all, name);
  const token = join === null ? null : await tokenOf(options, { name, join });
  return { listed: all, held: await heldBy(options, all, { name, starts }), token };
}

async function tokenOf(
  { runtime, joinToken, joinFile, data }: KeyOptions,
  { name, join }: { readonly name: string; readonly join: JoinListing },
): Promise<KeyPair> {
  const { cryptography } = runtime;
  const path = joinFile ?? (data === undefined ? null : `${data}/join.token`);
  if (joinToken === undefined && path === null) {
    throw new CarillonError(
      "config",
      `Cannot be node "${name}": a join token lists it, and it has none; set joinToken, joinFile or data`,
    );
  }
  const place = joinToken === undefined ? path! : "its join token";
  const token = joinToken === undefined
    ? await readTokenFile(path!, cryptography)
    : parseToken(joinToken, "the option", cryptography);
  checkToken(name, token, join, place);
  return token;
}

function textsOf(keys: readonly KeyPair[]): string {
  return keys.map(({ publicKey }) => keyText(publicKey)).join();
}

/**
 * Checks that the keys are valid and that every node of the cluster has one. Keys of other nodes are ignored.
 */
function listed(keys: PublicKeys, topology: Topology): NodeKeys {
  const lists = Object.entries(keys).map(([name, key]) => ({
    name,
    place: `the keys of node "${name}"`,
    listed: typeof key === "string" ? [key] : key,
  }));
  const checked = checkKeys(lists);
  const keyless = withoutKeys({ topology, keys: checked });
  if (keyless.length > 0) {
    throw new CarillonError(
      "config",
      `Cannot link nodes: there is no key of ${
        keyless.join(", ")
      }; "carillon init" creates one on each node; list the public keys on all nodes`,
    );
  }
  return checked;
}

async function heldBy(
  { runtime, privateKey, keyFile, data }: KeyOptions,
  keys: NodeKeys,
  { name, starts }: { readonly name: string; readonly starts: boolean },
): Promise<readonly KeyPair[]> {
  const { cryptography } = runtime;
  const path = keyFile ?? (data === undefined ? null : `${data}/node.key`);
  if (privateKey === undefined && path === null) {
    throw new CarillonError(
      "config",
      `Cannot be node "${name}": it has peers and no private key; set privateKey, keyFile or data`,
    );
  }
  const place = privateKey === undefined ? path! : "its private key";
  const joins = joinOf(keys, name) !== null;
  // The key of a joining node need not be listed, so it can be generated at the first start.
  if (joins && starts && privateKey === undefined) return (await makeKeyFile(path!, runtime)).keys;
  const held = privateKey === undefined
    ? await readKeyFile(path!, cryptography, !joins && keys.has(name))
    : parseKeyFile(privateKey, place, cryptography);
  if (!joins) checkListed(name, held, keys, place);
  return held;
}
