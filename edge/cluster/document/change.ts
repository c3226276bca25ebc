/** A change of the configuration is a function from one document to the next. */
import type { NodeId } from "../../../core/ids.ts";
import type { ClusterDocument } from "./document.ts";

/** `down`: the unreachable nodes. */
export type Change = (document: ClusterDocument, down?: readonly NodeId[]) => ClusterDocument;
