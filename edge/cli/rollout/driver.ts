/**
 * What a rollout needs from a platform. A driver translates each call into the platform's commands, and decides nothing:
 * the order, the checks and the waits are the engine's. Every call is safe to repeat, and throws if it fails. Calls for
 * different nodes may overlap.
 */
import type { Ran, RunOptions } from "../../runtime/subprocess.ts";
import type { DeployNode } from "../deploy/platform.ts";
import type { NodeFiles } from "./node_files.ts";

/** `absent`: it was never installed, or was retired. `stopped` includes a node that is pending or keeps crashing. */
export type NodeState = "absent" | "stopped" | "running";

export type ExecOptions = Pick<RunOptions, "isAttached" | "stream">;

/** Where a driver looks for the nodes. */
export interface Location {
  /** Completes "it runs", as in "in the namespace prod of the context live". */
  readonly description: string;
  /** The platform's identifiers of it, as far as they can be read. No other location has one of them. */
  readonly ids: readonly string[];
  /** Each id identifies all of it. Otherwise each is that of one machine. */
  readonly isSingle?: true;
  /** By node, where its container keeps the data, if the operator's files choose that. */
  readonly storage?: Readonly<Record<string, string>>;
}

export interface Driver {
  /** `retire` sets the data aside. Otherwise it deletes it. */
  readonly keepsRetiredData?: boolean;
  /** Throws if the platform cannot be asked: that says nothing about the node. */
  stateOf(node: DeployNode): Promise<NodeState>;
  /** It changes nothing, and does not throw. */
  location?(): Promise<Location>;
  /** For a node that is down: what the platform reports as the reason, if anything. */
  whyDown?(node: DeployNode): Promise<string | undefined>;
  /** Throws if the files give a node other storage than the one that `location` has reported. `mayHaveMoved`: unless its data is there. */
  checkStorage?(node: DeployNode, storage: string, mayHaveMoved: boolean): Promise<void>;
  /** Where the operator's files put the node's data, in the form of `Location.storage`. */
  storageFor?(node: DeployNode): Promise<string | undefined>;
  /** For the driver of a temporary copy of `directory`: makes relative paths of mounts refer to the original. */
  mountFrom?(directory: string): Promise<void>;
  /** For an `absent` node: whether its machine would still start it, as when only its volume is missing. */
  isEnabled?(node: DeployNode): Promise<boolean>;
  /** For a node that does not respond. False only if its data is known to be gone. */
  mayHaveData(node: DeployNode): Promise<boolean>;
  /** Whether the running node was started from the directory's present files. Its certificate does not count. `config` stands in for `carillon.toml`. */
  isCurrent(node: DeployNode, config?: Uint8Array): Promise<boolean>;
  /** The files that the node has, as far as they can be read in its state. */
  filesOf(node: DeployNode): Promise<NodeFiles>;
  /** Stores a text for `filesOf` on a running node. */
  saveReceipt(node: DeployNode, text: string): Promise<void>;
  /** Throws if one of the nodes would refuse the directory's files. It changes nothing that a node uses. `isEmpty`: as if it had no data. */
  check?(nodes: readonly DeployNode[], options?: { readonly isEmpty?: boolean }): Promise<void>;
  /** The end of the node's log if its process has exited or cannot be started. Null if it runs, or waits for the platform. */
  crashOf(node: DeployNode): Promise<string | null>;
  /**
   * Work that the nodes share, such as building an image or applying manifests. It precedes `install` of these nodes, and
   * is repeated after nodes were invited. It may start nodes that are absent, but must not stop any.
   */
  prepare?(nodes: readonly DeployNode[]): Promise<void>;
  /** Gives the node its files, for its next start. It keeps a key that the node has, and leaves a running node running. */
  install(node: DeployNode): Promise<void>;
  /** Stops the node gracefully if it runs, and starts it. Returns once the old process has ended, not when the new one is ready. */
  restart(node: DeployNode): Promise<void>;
  /** Gives a current node a configuration file whose changes need no restart. The node stays current. */
  amend?(node: DeployNode): Promise<void>;
  /** Gives current nodes the file with `cluster.id`, for their next start. Absent where the file is part of the image. */
  sendClusterId?(nodes: readonly DeployNode[], id: string): Promise<void>;
  /** Replaces the certificate and TLS key of a running node, which reloads them. They also apply to later starts. */
  sendCertificate(node: DeployNode): Promise<void>;
  /**
   * Runs a shell script beside the node. There, `carillon` reaches that node with its root token, and `${TMPDIR:-/tmp}` is
   * writable. A failure is returned, not thrown. `isAttached`: the script gets this process's input and output, and no time limit.
   */
  exec(node: DeployNode, script: string, options?: ExecOptions): Promise<Ran>;
  /** Stops the node permanently, and takes its data away, so that the next `install` and `restart` give an empty node. */
  retire(node: DeployNode): Promise<void>;
  /** Deletes what the platform has created again for a retired node, once the files no longer list it. */
  discard?(node: DeployNode): Promise<void>;
  /** What `carillon --version` prints in the image, which runs apart from the node. Null if it cannot be run. */
  versionOf?(node: DeployNode, image: string): Promise<string | null>;
  /** Applies what had to wait until the nodes have their new files. Returns a warning if it cannot. */
  finish?(): Promise<string | null>;
  /** What the operator should know about where the nodes run. */
  warnings?(): Promise<readonly string[]>;
  /** The command that shows the node's log. */
  logOf(node: DeployNode): string;
}
