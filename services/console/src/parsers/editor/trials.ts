/** Tries a format on stored lines, without changing anything. */

import { create } from "@bufbuild/protobuf";
import {
  ParserSyntax,
  type TestParserResponse,
  TestParserResponseSchema,
} from "@millstream/v1/parser_service_pb";
import type { SearchProgress } from "@millstream/v1/search_service_pb";
import { search, testParser } from "../../api/clients";
import type { Line } from "../../logs/model/line";
import { narrowed } from "../../logs/model/query";
import type { Spec } from "../../logs/model/spec";
import { linesOf } from "../../logs/search/responses";
import { extractTerm, type Format, fieldNames } from "../model/notations";

const LINES_MAX = 200n;
const SAMPLES_MAX = 3;

/** Returns the text that a parser must match: the line without wrappers such as Docker's. */
export async function unwrappedText(line: Line, signal: AbortSignal): Promise<string> {
  const parser = { topics: [line.topic], syntax: ParserSyntax.PATTERN, format: "<message>" };
  const { samples } = await testParser({ parser, lines: [line.text] }, { signal });
  return samples[0]?.text ?? "";
}

/** Runs the search with the format's term. `TestParser` would give other results, because a parser
 * must match a whole line, and its condition cannot hold every query. */
export async function testExtraction(
  format: Format,
  spec: Spec,
  signal: AbortSignal,
): Promise<TestParserResponse> {
  const query = narrowed(spec.query, extractTerm(format));
  const request = { ...spec, query, limit: LINES_MAX, newestFirst: true, interpret: true };
  const names = fieldNames(format);
  const samples = [];
  let progress: SearchProgress | undefined;
  for await (const response of search({ ...request, fields: names }, { signal })) {
    for (const [index, line] of linesOf(response).entries()) {
      const values = new Map(Object.entries(response.hits[index]?.fields ?? {}));
      const fields = names
        .map((name) => ({ name, value: values.get(name) }))
        .filter(({ value }) => value);
      const matched = fields.length === names.length;
      samples.push({ text: line.message || line.text, fields, matched });
    }
    progress = response.progress ?? progress;
  }
  const matching = samples.filter(({ matched }) => matched);
  const others = samples.filter(({ matched }) => !matched);
  return create(TestParserResponseSchema, {
    testedLines: samples.length,
    matchedLines: matching.length,
    samples: [...matching.slice(0, SAMPLES_MAX), ...others.slice(0, SAMPLES_MAX)],
    warnings: progress?.warnings,
    failures: progress?.failures,
  });
}
