/** The usage of a prefix as the command line and the console show it. */
import type { Amounts, Usage } from "../../services/api.ts";
import { bytesText } from "../util/units.ts";

export const amountNames: readonly (keyof Amounts)[] = ["keys", "bytes", "keyMemory", "logs", "ranges"];

/** Such as "12 of 100", in the order of `amountNames`. */
export function amountTexts(amounts: Amounts, quota: Usage["quota"]): string[] {
  return amountNames.map((name) =>
    [amounts[name], quota?.[name] ?? []].flat()
      .map((amount) => name === "bytes" || name === "keyMemory" ? bytesText(amount) : String(amount)).join(
        " of ",
      )
  );
}
