/** Reads the results of batches. */

/** The results of an NDJSON response, in the order of their calls. */
// deno-lint-ignore no-explicit-any
export async function resultsOf(response: Response): Promise<any[]> {
  const lines = (await response.text()).split("\n").filter((line) => line !== "");
  return lines.map((line) => JSON.parse(line)).sort((a, b) => a.index - b.index);
}

/** For tests that walk all routes: turns a batch whose call has failed into the response that this call would get alone. */
export async function unbatched(url: string, response: Response): Promise<Response> {
  if (!url.startsWith("/v1/batch") || response.status !== 200) return response;
  const [{ error }] = await resultsOf(response.clone());
  return error === undefined ? response : Response.json(error, { status: error.status });
}
