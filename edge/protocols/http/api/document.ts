/** Builds the OpenAPI document, for client generators and the page /docs. */
import { problems } from "../../../formats/problems.ts";
import { mediaTypeOf, streamItem } from "../negotiate.ts";
import { isGuarded } from "../public_paths.ts";
import type { Family } from "../route.ts";
import { examples } from "./examples.ts";
import type { Answer, BodyFormat, Failure, Operation, Parameter, Schema } from "./operation.ts";
import { node, paths } from "./parameters.ts";
import { bytesSchema, bytesType } from "./raw_body.ts";
import { commonHeaders, failureHeaders, type ResponseHeader, responseHeaders } from "./response_headers.ts";
import { ref } from "./schema_fields.ts";
import { type SchemaName, schemas } from "./schemas.ts";

interface About {
  readonly version: string;
  /** A group of this cluster, for the examples. */
  readonly group: string;
  /** Whether the node has tokens. */
  readonly needsToken: boolean;
}

type Json = Record<string, unknown>;

const introduction = "Any node accepts any request. Every GET route also supports HEAD, with the same " +
  "headers and no body, and every route supports OPTIONS. Unknown query parameters are refused. Idle streams " +
  "send heartbeats: a comment in an event stream, an empty line in NDJSON, a null in CBOR.";

export function openApiDocument(families: readonly Family[], { version, group, needsToken }: About): Json {
  const routes: Record<string, Json> = {};
  const responses: Json = {};
  for (const { name: tag, routes: operations } of families) {
    for (const [route, operation] of Object.entries(operations)) {
      const [method, path] = route.split(" ") as [string, string];
      const parts = Array.from(path.matchAll(/\{(\w+)\}/g), ([, name]) => name!);
      routes[path] ??= parts.length === 0 ? {} : {
        parameters: parts.map((name) => parameterObject("path", name, { ...paths[name]!, required: true })),
      };
      routes[path][method.toLowerCase()] = {
        tags: [tag],
        ...operationObject(operation, path, responses),
        "x-codeSamples": [{
          lang: "Shell",
          label: "curl",
          source: operation.curl.replace("groups=main", `groups=${group}`),
        }],
      };
    }
  }
  return {
    openapi: "3.1.0",
    info: {
      title: "Carillon",
      version,
      description: introduction,
      license: { name: "Apache-2.0", identifier: "Apache-2.0" },
    },
    servers: [{ url: "/" }],
    security: needsToken ? [{ token: [] }] : [{}, { token: [] }],
    tags: families.map(({ name, description }) => ({ name, description })),
    paths: routes,
    components: {
      securitySchemes: {
        token: {
          type: "http",
          scheme: "bearer",
          description:
            "Required if the node has access tokens. GET requests also accept a JWT as `?access_token=`.",
        },
      },
      headers: { ...commonHeaders, ...responseHeaders },
      schemas,
      responses,
    },
  };
}

/** Adds the responses that several operations have in common to `shared`. */
function operationObject(operation: Operation, path: string, shared: Json): Json {
  const { id, summary, details, query = {}, headers = {}, refuses = {}, body, answers, errors } = operation;
  const known = isGuarded(path) ? { ...query, node } : query;
  const refused = Object.entries(refuses).map(([header, why]) =>
    `Refuses the header \`${headerName(header)}\`: ${why}.`
  );
  const description = [...(details === undefined ? [] : [details]), ...refused].join("\n\n");
  const parameters = [
    ...Object.entries(known).map(([name, parameter]) => parameterObject("query", name, parameter)),
    ...Object.entries(headers).map(([name, parameter]) => parameterObject("header", name, parameter)),
  ];
  return {
    operationId: id,
    summary,
    ...(description === "" ? {} : { description }),
    ...(parameters.length === 0 ? {} : { parameters }),
    ...(body === undefined ? {} : { requestBody: requestBodyObject(body, operation.needsBody) }),
    responses: {
      ...eachAs(answers, responseObject),
      ...failureObjects(errors, shared),
    },
    ...(isGuarded(path) ? {} : { security: [] }),
  };
}

/**
 * Generators treat any type that ends in `+json` as plain JSON, and would encode even raw bytes that way. Such types
 * are therefore listed in an extension, which generators ignore.
 */
function requestBodyObject(body: NonNullable<Operation["body"]>, required: true | undefined): Json {
  const entries = Object.entries(body);
  const special = entries.filter(([type]) => type.endsWith("+json"));
  return {
    ...required && { required },
    content: Object.fromEntries(entries.filter((entry) => !special.includes(entry))),
    ...(special.length === 0 ? {} : { "x-otherContent": Object.fromEntries(special) }),
  };
}

function parameterObject(place: "path" | "query" | "header", name: string, parameter: Parameter): Json {
  const { description, schema, example, required } = parameter;
  return {
    name: place === "header" ? headerName(name) : name,
    in: place,
    description,
    ...(required === undefined ? {} : { required }),
    schema,
    ...(schema["type"] === "array" ? { style: "form", explode: false } : {}),
    ...(schema["type"] === "boolean" && place === "query" ? { allowEmptyValue: true } : {}),
    ...(example === "" ? {} : { example: valueOf(example, schema) }),
  };
}

/** Conventional capitalization, such as `Last-Event-ID`. */
function headerName(name: string): string {
  return name.replace(/\b[a-z]/g, (letter) => letter.toUpperCase()).replace(/Id$/, "ID");
}

/** The example as a value of the schema's type. */
function valueOf(example: string, { type }: Schema): unknown {
  return type === "array" ? example.split(",") : type === "string" ? example : JSON.parse(example);
}

function responseObject({ description, headers = [], body = {} }: Answer): Json {
  const content = Object.entries(body).map(([format, schema]) => [
    contentTypeOf(format as BodyFormat),
    schema !== null
      ? contentObject(format as BodyFormat, schema)
      : { schema: format === "bytes" ? bytesSchema : { type: "string" } },
  ]);
  return {
    description,
    headers: headersObject(headers),
    ...(content.length === 0 ? {} : { content: Object.fromEntries(content) }),
  };
}

export function contentTypeOf(format: BodyFormat): string {
  switch (format) {
    case "bytes":
      return bytesType;
    case "text":
    case "html":
      return format === "text" ? "text/plain" : "text/html";
    default:
      return mediaTypeOf(format);
  }
}

/** JSON Schema applies only to JSON formats. For a stream, it describes one item. */
function contentObject(format: BodyFormat, name: SchemaName): Json {
  const schema = ref(name);
  const example = examples[name];
  if (format === "json") return { schema, ...(example === undefined ? {} : { example }) };
  if (format !== "ndjson" && format !== "sse") return {};
  const { kind = "record", offset, version, position, id } = example ?? {};
  const item = streamItem(format, example ?? {}, String(kind), String(offset ?? version ?? position ?? id));
  return { schema: { type: "string" }, "x-itemSchema": schema, example: utf8.decode(item) };
}

const utf8 = new TextDecoder();

/** One response per status, with the meanings of its error codes. */
function failureObjects(failures: readonly Failure[], shared: Json): Json {
  const codes = new Map<number, Exclude<Failure, readonly unknown[]>[]>();
  for (const failure of failures) {
    const [status, code] = typeof failure === "string" ? [problems[failure].status, failure] : failure;
    codes.set(status, [...new Set([...codes.get(status) ?? [], code])]);
  }
  return Object.fromEntries(Array.from(codes, ([status, codes]) => {
    const name = `${status}-${codes.join("-")}`;
    shared[name] ??= {
      description: codes.map((code) => `\`${code}\`: ${problems[code].meaning}`).join("\n\n"),
      headers: headersObject(codes.flatMap((code) => failureHeaders(status, code))),
      content: { "application/problem+json": { schema: ref("Problem"), example: examples.Problem } },
      "x-codes": codes,
    };
    return [status, { $ref: `#/components/responses/${name}` }];
  }));
}

function headersObject(names: readonly ResponseHeader[]): Json {
  return Object.fromEntries(
    [...names, ...Object.keys(commonHeaders)].map((name) => [name, { $ref: `#/components/headers/${name}` }]),
  );
}

function eachAs<T>(record: Readonly<Record<string | number, T>>, change: (value: T) => Json): Json {
  return Object.fromEntries(Object.entries(record).map(([name, value]) => [name, change(value)]));
}
