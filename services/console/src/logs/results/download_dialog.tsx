/** Saves the hits of a search as a file. */

import { useEffect, useState } from "react";
import { search } from "../../api/clients";
import { useRoute } from "../../route";
import { count, counted } from "../../text/numbers";
import { iso } from "../../text/times";
import { FormDialog } from "../../ui/dialog";
import { saveFile } from "../../ui/export";
import { Select, textOf } from "../../ui/fields";
import { Notice, withCode } from "../../ui/notices";
import { csvHeader, csvLine, csvParts, inexactValue, jsonLine, textLine } from "../model/formats";
import type { Spec } from "../model/spec";
import { viewOf } from "../model/view";
import { linesOf, responses } from "../search/responses";

const LINES_MAX = 100_000;
const CHARACTERS_MAX = 200_000_000;

interface Props {
  spec: Spec;
  /** The start of the range that the page shows. */
  sinceMs: number | undefined;
  onClose: () => void;
}

export function DownloadDialog({ spec, sinceMs, onClose }: Props) {
  const [closing] = useState(() => new AbortController());
  useEffect(() => () => closing.abort(), [closing]);
  const [status, setStatus] = useState<{ tone: "info" | "warning"; text: string }>();
  const header = csvHeader(viewOf(useRoute().params).columns);

  async function download(form: FormData) {
    const format = textOf(form, "format");
    const isCsv = format === "csv";
    const write = format === "jsonl" ? jsonLine : textLine;
    const since = sinceMs === undefined ? "" : iso(sinceMs);
    const request = {
      ...spec,
      since,
      newestFirst: true,
      limit: BigInt(LINES_MAX),
      interpret: isCsv,
    };
    const texts: string[] = [];
    const inexactValues: string[] = [];
    let characters = 0;
    let omission = "";
    const waiting = ({ message }: { message: string }) =>
      setStatus({ tone: "warning", text: message });
    for await (const response of responses(search, request, closing.signal, waiting)) {
      for (const line of linesOf(response)) {
        const text = isCsv ? csvLine(line, header) : `${write(line)}\n`;
        const inexact = isCsv ? inexactValue(line) : "";
        characters += text.length + inexact.length;
        inexactValues.push(inexact);
        texts.push(text);
      }
      setStatus({ tone: "info", text: `Found ${counted(texts.length, "line")}…` });
      const gaps = response.progress?.failures.length;
      omission = gaps ? `${counted(gaps, "partition")} could not be searched.` : "";
      for (const warning of response.progress?.warnings ?? []) omission += ` ${warning}`;
      if (response.progress?.limitReached || characters > CHARACTERS_MAX) {
        omission += " There are older hits. To get all of them, use “Copy as command”.";
        if (characters > CHARACTERS_MAX) break;
      }
    }
    if (closing.signal.aborted) return undefined;
    texts.reverse();
    saveFile(
      `millstream-logs.${format}`,
      isCsv ? csvParts(header, texts, inexactValues.reverse()) : texts,
    );
    const saved = `Downloaded ${counted(texts.length, "line")}.`;
    if (!omission) return saved;
    setStatus({ tone: "warning", text: `${saved} ${omission}` });
    return undefined;
  }

  return (
    <FormDialog title="Download the hits" action="Download" submit={download} onClose={onClose}>
      <Select
        label="Format"
        name="format"
        options={[
          ["jsonl", "JSON lines, with keys, headers and offsets"],
          ["csv", "CSV, with the chosen columns"],
          ["txt", "Text"],
        ]}
        hint={`The file has at most the newest ${count(LINES_MAX)} hits, sorted from old to new. JSON is the exact export. In CSV, an apostrophe precedes text that a spreadsheet would run as a formula.`}
      />
      {status && <Notice tone={status.tone}>{withCode(status.text)}</Notice>}
    </FormDialog>
  );
}
