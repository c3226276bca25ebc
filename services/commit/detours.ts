/**
 * Carries notes on commit votes between two groups that cannot reach each other, through a node that reaches both.
 * Otherwise a command that its entry node has acknowledged would block its keys until the network is whole again.
 *
 *   to the relay:   28 u8 · receivers u16 · each u16 · the note
 *   from the relay: 29 u8 · sender u16 · the note
 */
import type { GroupId, Millis, NodeId } from "../../core/ids.ts";
import { groupsBytes, readGroups, writeGroups } from "../machines/parking/command.ts";
import { Reader, Writer } from "../memory/bytes.ts";
import type { Orderer } from "../replica/orderer.ts";
import type { Courier } from "./courier.ts";
import type { Between } from "./vote_notes.ts";

const [toRelay, fromRelay] = [28, 29];
/** A group whose nodes have sent nothing directly for this long may be cut off from this node. */
const silentMs: Millis = 400;

/** Where a note has come from, and so where its response goes. */
export interface Sender {
  readonly node: NodeId;
  readonly relay: NodeId | null;
}

export class Detours {
  readonly #orderer: Orderer;
  readonly #courier: Pick<Courier, "tell">;
  readonly #heardMs = new Map<GroupId, Millis>();
  /** The node through which each silent group was last heard. */
  readonly #relays = new Map<GroupId, NodeId>();
  #searches = 0;

  constructor(
    orderer: Orderer,
    courier: Pick<Courier, "tell">,
    receive: (sender: Sender, bytes: Uint8Array) => void,
  ) {
    this.#orderer = orderer;
    this.#courier = courier;
    orderer.listen((from, bytes) => {
      if (bytes[0] === toRelay) return this.#forward(from, bytes);
      if (bytes[0] !== fromRelay) return receive({ node: from, relay: null }, bytes);
      receive({ node: new Reader().reset(bytes, 1).u16(), relay: from }, bytes.subarray(3));
    });
  }

  /** To be called for each note of the group. */
  heard(group: GroupId, { relay }: Sender): void {
    if (relay === null) {
      this.#heardMs.set(group, this.#now());
      this.#relays.delete(group);
    } else if (this.#isSilent(group)) this.#relays.set(group, relay);
  }

  /** Sends directly, and also through the relay if the group has one. `nodes` are replicas of it. */
  send(group: GroupId, nodes: readonly NodeId[], bytes: Uint8Array): void {
    this.#courier.tell(nodes, bytes);
    const relay = this.#relays.get(group);
    if (relay !== undefined) this.#sendThrough([relay], nodes, bytes);
  }

  /** If the group is silent, tries `likely` as a relay, and one more node in turn. The asker's replicas ask for themselves. */
  search({ asker, group }: Between, nodes: readonly NodeId[], bytes: Uint8Array, likely: NodeId): void {
    if (!this.#isSilent(group)) return;
    const { topology, self } = this.#orderer;
    const learners = topology.groups.flatMap(({ id, learners }) =>
      id === asker || id === group ? learners : []
    );
    const others = topology.nodes.map(({ id }) => id).filter((id) => !learners.includes(id));
    // Neighbouring ids are often in one region, so the replicas of a group begin far apart.
    const next = others[(7_919 * self + this.#searches++) % others.length];
    const known = this.#relays.get(group);
    this.#sendThrough(others.filter((id) => id !== known && (id === likely || id === next)), nodes, bytes);
  }

  reply({ node, relay }: Sender, bytes: Uint8Array): void {
    if (relay === null) this.#courier.tell([node], bytes);
    else this.#sendThrough([relay], [node], bytes);
  }

  #sendThrough(relays: readonly NodeId[], nodes: readonly NodeId[], bytes: Uint8Array): void {
    const writer = new Writer(1 + groupsBytes(nodes) + bytes.byteLength).u8(toRelay);
    this.#orderer.tell(this.#othersAmong(relays), writeGroups(writer, nodes).bytes(bytes).out);
  }

  #forward(from: NodeId, bytes: Uint8Array): void {
    const reader = new Reader().reset(bytes, 1);
    const nodes = this.#othersAmong(readGroups(reader));
    if (!reader.ok) return;
    const note = bytes.subarray(reader.at);
    this.#orderer.tell(nodes, new Writer(3 + note.byteLength).u8(fromRelay).u16(from).bytes(note).out);
  }

  /** A node may have left the cluster since it was named. */
  #othersAmong(nodes: readonly NodeId[]): readonly NodeId[] {
    const { topology, self } = this.#orderer;
    return nodes.filter((node) => node !== self && topology.nodes.some(({ id }) => id === node));
  }

  #isSilent(group: GroupId): boolean {
    return this.#now() - (this.#heardMs.get(group) ?? -Infinity) >= silentMs;
  }

  #now(): Millis {
    return this.#orderer.multiGroup.clock().mono;
  }
}
