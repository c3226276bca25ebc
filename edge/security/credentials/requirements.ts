/** What an issuer requires of a JWT's claims, besides its issuer, audience and times. */
import { about, maybe, refined, reject, type Static } from "../../util/schema.ts";
import { type Fields, fields, listUpTo, textUpTo } from "./fields.ts";
import { claimIn } from "./subjects.ts";

const requirementsMax = 16;
/** OAuth separates the scopes in these claims with spaces. */
const scopeClaims: readonly string[] = ["scope", "scp"];

/** With a stray space or an unset variable, `isNot` would admit every JWT. */
const word = refined(
  textUpTo(2_048),
  (text) =>
    text !== "" && text === text.trim() ? text : reject("it must not be empty, or begin or end with a space"),
);

type Requirement = Static<typeof requirement>;
const requirement = refined(
  fields({
    claim: about(word, "Dots separate the names of nested claims."),
    is: maybe(word, "The claim must have this value, or be a list that contains it."),
    isNot: maybe(word, "Instead of `is`: the opposite, which also holds if the claim is absent."),
  }),
  (given) => {
    const { claim, is, isNot } = given;
    if ((is === undefined) === (isNot === undefined)) reject("it needs either is or isNot, and not both");
    if (scopeClaims.includes(claim) && (is ?? isNot)!.includes(" ")) {
      reject("each scope needs a requirement of its own");
    }
    return given;
  },
);

export const requirements = listUpTo(requirementsMax, requirement);

/** Numbers and booleans are compared as text, since providers differ in which they send. */
export function meets(payload: Fields, { claim, is, isNot }: Requirement): boolean {
  const value = claimIn(payload, claim);
  const values = typeof value === "string" && scopeClaims.includes(claim)
    ? value.split(" ")
    : [value ?? []].flat();
  const hasValue = values.some((one) => typeof one !== "object" && String(one) === (is ?? isNot));
  return hasValue === (is !== undefined);
}

/** As `--require` takes it. */
export function requirementText({ claim, is, isNot }: Requirement): string {
  return is === undefined ? `${claim}!=${isNot}` : `${claim}=${is}`;
}
