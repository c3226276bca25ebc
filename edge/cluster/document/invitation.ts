/**
 * An invitation is one word that contains a new node's join token and enough configuration to fetch the rest. Its
 * holder can impersonate the node until the node has joined.
 */
import { CarillonError } from "../../../core/errors.ts";
import { currentLevel } from "../../../services/call/levels/command_levels.ts";
import { fromBase64Url, toBase64Url } from "../../../services/memory/text.ts";
import type { ClusterDocument } from "./document.ts";

const prefix = "ci1_";

export interface Invitation {
  /** The name of the new node. */
  readonly self: string;
  /** As `joinToken` of `open`. */
  readonly token: string;
  /** Only the configuration group, its acceptors and the new node. */
  readonly document: ClusterDocument;
}

/** The document's `format` carries the cluster's command level, so a release that would skip some commands cannot read it. */
export function formatInvitation(
  document: ClusterDocument,
  self: string,
  token: string,
  level: number,
): string {
  // There may be hundreds of moves, and a command line has a limit.
  const {
    regions: _,
    failedMoves: __,
    openMoves: _keys,
    logMoves: _logs,
    moveJobs: _jobs,
    lastPlacements: _placements,
    ...rest
  } = document;
  const { meta } = document;
  const nodes = document.nodes.filter(({ id, name }) => name === self || meta.acceptors.includes(id));
  const known = nodes.map(({ id }) => id);
  const seed = {
    ...rest,
    format: level,
    version: 0,
    nodes,
    groups: [],
    meta: { ...meta, learners: known, proposers: known, members: known },
  };
  return prefix + toBase64Url(new TextEncoder().encode(JSON.stringify({ self, token, document: seed })));
}

export function isInvitation(text: string): boolean {
  return text.trimStart().startsWith(prefix);
}

/** Throws CarillonError `config`. The message does not contain the text, which is a secret. */
export function parseInvitation(text: string): Invitation {
  const word = text.trim();
  const bytes = word.startsWith(prefix) ? fromBase64Url(word.slice(prefix.length)) : null;
  let level = NaN;
  try {
    const invitation = JSON.parse(new TextDecoder("utf-8", { fatal: true }).decode(bytes!)) as Invitation;
    level = invitation.document.format;
    // A member may still be started with the invitation by which it has joined under an earlier release.
    if (level >= 1 && level <= currentLevel) {
      return { ...invitation, document: { ...invitation.document, format: 1 } };
    }
  } catch {
    // All parse errors have the same remedy.
  }
  if (level > currentLevel) {
    throw new CarillonError(
      "config",
      "Cannot join: the cluster runs a newer version; install that version here",
    );
  }
  throw new CarillonError(
    "config",
    `Cannot join: the invitation is incomplete or malformed; it is one word that begins with "${prefix}", as "carillon nodes invite NAME" prints it`,
  );
}
