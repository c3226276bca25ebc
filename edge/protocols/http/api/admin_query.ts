/** Describes the queries of the administration routes, from the records of their calls. */
import { fieldsOf, methodOf } from "../../../admin/calls.ts";
import { isOptional, jsonSchemas, type Schema } from "../../../schema.ts";
import type { Operation, Parameter, Parameters } from "./operation.ts";

type Operations = Readonly<Record<string, Operation>>;

/** An operation lists only the parameters that its call does not have. */
export function withQueries(operations: Operations): Operations {
  return Object.fromEntries(
    Object.entries(operations).map((
      [route, one],
    ) => [route, { ...one, query: { ...queryOf(route), ...one.query } }]),
  );
}

export function queryOf(route: string): Parameters {
  return Object.fromEntries(
    fieldsOf(methodOf(route)).flatMap(({ parameter, schema }) =>
      parameter === null ? [] : [[parameter, parameterOf(schema)]]
    ),
  );
}

function parameterOf(field: Schema): Parameter {
  const { description, examples = ["true"], anyOf, ...schema } = jsonSchemas({ field }).field;
  // A query has no null, and a word or a list is text in any case.
  const [type = "string"] = [schema["type"] ?? []].flat();
  return {
    description: `${description}${type === "array" || anyOf ? " A list is separated by commas." : ""}`,
    schema: { ...schema, type },
    example: (examples as string[])[0]!,
    ...!isOptional(field) && { required: true },
  };
}
