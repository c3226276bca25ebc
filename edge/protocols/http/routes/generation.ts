/** The generation of a log in requests and responses. It distinguishes a log from a deleted one of the same name. */
import { badRequest } from "../../formats/problems.ts";
import { numberParameter, type Query, wholeNumber } from "../params.ts";

/** Clients send it as a header, which nodes of earlier versions ignore; they refuse an unknown parameter. */
export const generationHeader = "carillon-generation";

/** The option for the log's methods; empty if the request accepts any generation. Throws `bad-request`. */
export function generationIn({ headers }: Request, query?: Query): { readonly generation?: number } {
  const text = headers.get(generationHeader);
  const max = Number.MAX_SAFE_INTEGER;
  const inHeader = text === null ? undefined : wholeNumber(text, "Carillon-Generation", 0, max);
  const generation = (query === undefined ? undefined : numberParameter(query, "generation", 0, max)) ??
    inHeader;
  if (inHeader !== undefined && inHeader !== generation) {
    throw badRequest('Cannot use "generation" and Carillon-Generation with different values: give one', {
      parameter: "generation",
    });
  }
  return generation === undefined ? {} : { generation };
}
