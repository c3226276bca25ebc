/** The query parameters of the administration routes, from the records of their calls. */
import { fieldsOf, methodOf } from "../../../admin/calls.ts";
import { checkValue } from "../../../library/validated_admin.ts";
import { isOptional, jsonSchemas, problemOf, type Schema } from "../../../util/schema.ts";
import type { Parameter, Parameters, Parse } from "./operation.ts";
import { flag, number } from "./parameters.ts";

export function queryOf(route: string): Parameters {
  return Object.fromEntries(
    fieldsOf(methodOf(route)).flatMap(({ parameter, schema }) =>
      parameter === null ? [] : [[parameter, parameterOf(parameter, schema)]]
    ),
  );
}

function parameterOf(name: string, field: Schema): Parameter {
  const { description, examples = ["true"], anyOf, ...schema } = jsonSchemas({ field }).field;
  // A query has no null, and a word, or a list or number in its place, is text in any case.
  const [type = "string"] = [schema["type"] ?? []].flat();
  const missing = isOptional(field)
    ? undefined
    : `Cannot change the cluster: the parameter "${name}" is missing`;
  const off = "enum" in schema ? false : undefined;
  const takesList = type === "array" ||
    (anyOf as { type?: string }[] | undefined)?.some((one) => one.type === "array");
  const parse: Parse<unknown> = type === "boolean"
    ? (text, name, call) => flag("").parse(text, name, call) ?? off
    : type === "integer"
    ? number("", 0, Number(schema["minimum"]), schema["maximum"] as number | undefined).parse
    : textOrList(field);
  return {
    description: `${description}${takesList ? " A list is separated by commas." : ""}`,
    schema: { ...schema, type },
    example: (examples as string[])[0]!,
    ...missing !== undefined && { required: true, missing },
    parse: (text, name, call) => missing !== undefined && text === "" ? undefined : parse(text, name, call),
  };
}

function textOrList(field: Schema): Parse<unknown> {
  return (text, name) => {
    const list = text === "" ? [] : text.split(",").map((item) => item.trim());
    const readings = [text, list, /^\d+$/.test(text) ? Number(text) : text];
    const value = readings.find((one) => problemOf(field, one) === null) ?? text;
    checkValue(field, value, name);
    return value;
  };
}
