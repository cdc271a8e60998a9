/** Moves a group past one record, and past exactly the earlier records that its preview shows. */

import type {
  DecodedExcerpt,
  SkippedRecord,
  SkipRecordResponse,
} from "@millstream/v1/group_coordinator_service_pb";
import { useQuery } from "@tanstack/react-query";
import { useState } from "react";
import { coordinator } from "../api/clients";
import { oneLine } from "../text/escapes";
import { bytes, count, counted, UNKNOWN } from "../text/numbers";
import { dateTime } from "../text/times";
import { FormDialog } from "../ui/dialog";
import { Input } from "../ui/fields";
import { Notice } from "../ui/notices";
import { Loaded, Warnings } from "../ui/states";
import { Table } from "../ui/table";
import { useIsSettled } from "../ui/typing";
import { Fencing } from "./fencing";

const DEAD_LETTER_SUFFIX = ".failed";
const TEXT_LENGTH_MAX = 80;

interface Props {
  groupId: string;
  topic: string;
  partition: number;
  /** The record to skip. The default is the first uncommitted record. */
  offset?: bigint;
  onClose: () => void;
}

export function SkipDialog({ groupId, topic, partition, offset, onClose }: Props) {
  const [offsetText, setOffsetText] = useState(offset?.toString() ?? "");
  const [copies, setCopies] = useState(true);
  const [copyTopic, setCopyTopic] = useState(topic + DEAD_LETTER_SUFFIX);
  const request = { groupId, topic, partition, deadLetterTopic: copies ? copyTopic.trim() : "" };
  const isValid = /^\d{0,18}$/.test(offsetText);
  const isSettled = useIsSettled(`${offsetText} ${copyTopic}`);
  const preview = useQuery({
    queryKey: ["skip", request, offsetText],
    queryFn: ({ signal }) =>
      coordinator.skipRecord(
        { ...request, offset: offsetText ? BigInt(offsetText) : undefined, validateOnly: true },
        { signal },
      ),
    enabled: isValid && isSettled,
    refetchInterval: false,
    refetchOnWindowFocus: false,
    refetchOnReconnect: false,
    gcTime: 0,
  });
  const { reset, record, problems } = preview.data ?? {};

  async function skip() {
    if (!reset || !record) return undefined;
    // After a failure, the new preview must not move on to another record by itself.
    setOffsetText(record.offset.toString());
    const { topicId, committed } = reset;
    const exact = { ...request, topicId, offset: record.offset, expected: committed };
    let copied = 0;
    let resumeOffset: bigint | undefined = 0n;
    while (resumeOffset !== undefined) {
      const step: SkipRecordResponse = await coordinator.skipRecord({ ...exact, resumeOffset });
      if (step.reset?.wasDoneBefore) {
        const rest = copies ? " Its page shows whether it has a dead letter." : "";
        return `The record was already skipped, so nothing was changed.${rest}`;
      }
      copied += step.copiedRecords;
      resumeOffset = step.resumeOffset;
    }
    const skipped = `${groupId} continues at offset ${reset.offset} of ${topic}:${partition}.`;
    if (!copied) return skipped;
    return `${skipped} Copied ${counted(copied, "record")} to ${request.deadLetterTopic}.`;
  }

  return (
    <FormDialog
      title={`Skip a record of ${topic}:${partition} for ${groupId}`}
      size="wide"
      action="Skip the record"
      confirm={groupId}
      disabled={!preview.isSuccess || preview.isFetching || !!problems?.length}
      submit={skip}
      onClose={onClose}
    >
      <div className="field-row">
        <Input
          label="Offset of the record"
          type="number"
          min={0}
          placeholder="The first uncommitted record"
          value={offsetText}
          onChange={(event) => setOffsetText(event.target.value)}
        />
        <Input
          label="Dead-letter topic"
          required
          pattern=".*\S.*"
          disabled={!copies}
          value={copyTopic}
          onChange={(event) => setCopyTopic(event.target.value)}
        />
      </div>
      <label className="check">
        <input type="checkbox" checked={copies} onChange={() => setCopies(!copies)} />
        First copy the records to the dead-letter topic
      </label>
      {isValid ? (
        <Loaded query={preview}>{(data) => <Preview preview={data} topic={topic} />}</Loaded>
      ) : (
        <Notice tone="bad">The offset must be a whole number.</Notice>
      )}
    </FormDialog>
  );
}

function Preview({ preview, topic }: { preview: SkipRecordResponse; topic: string }) {
  const { reset, record, earlierRecords, resumeOffset, isContentHidden } = preview;
  if (!reset || !record) return null;
  const records = [...earlierRecords, record];
  const offsetColumn = {
    title: "Offset",
    cell: (one: SkippedRecord) =>
      one === record ? <strong>{count(one.offset)}</strong> : count(one.offset),
  };
  return (
    <>
      <div className="preview">
        <p role="status">
          <strong>Preview:</strong> the group passes over{" "}
          {resumeOffset !== undefined && "more than "}
          {counted(records.length, "record")}, and continues at offset {count(reset.offset)}.
          {reset.committed?.offset === undefined &&
            " It has committed nothing here, so the list begins at the start of the log."}
        </p>
        <Table
          name="skipped-records"
          rows={records}
          rowKey={(one) => one.offset.toString()}
          empty=""
          columns={isContentHidden ? [offsetColumn] : [offsetColumn, ...CONTENT_COLUMNS]}
        />
      </div>
      {resumeOffset !== undefined && (
        <Notice tone="warning">
          The list omits the records from offset {count(resumeOffset)} to{" "}
          {count(record.offset - 1n)}, which are passed over too.{" "}
          <code>millstream group skip -n 0</code> lists all.
        </Notice>
      )}
      {isContentHidden && (
        <Notice tone="info">
          Only offsets are listed, because you may not read <code>{topic}</code>.
        </Notice>
      )}
      <Warnings texts={preview.problems} />
      <Fencing reset={reset} />
    </>
  );
}

const CONTENT_COLUMNS = [
  { title: "Time", minor: true, cell: (one: SkippedRecord) => dateTime(one.timestampMs ?? 0) },
  {
    title: "Key",
    minor: true,
    cell: (one: SkippedRecord) => excerpt(one.key, one.keySize, one.decodedKey),
  },
  {
    title: "Value",
    cell: (one: SkippedRecord) => excerpt(one.value, one.valueSize, one.decodedValue),
  },
];

/** Shows the beginning of a key or value that has `size` bytes. */
function excerpt(start: Uint8Array | undefined, size: number, decoded?: DecodedExcerpt) {
  if (!start) return UNKNOWN;
  if (decoded?.problem) {
    const problem = oneLine(decoded.problem, TEXT_LENGTH_MAX);
    return <span className="wrap muted">Cannot be decoded: {problem}</span>;
  }
  if (decoded) return <span className="wrap">{oneLine(decoded.text, TEXT_LENGTH_MAX)}</span>;
  try {
    // The beginning may end within a character.
    const stream = start.length < size;
    const text = new TextDecoder("utf-8", { fatal: true }).decode(start, { stream });
    return <span className="wrap">{oneLine(text, TEXT_LENGTH_MAX)}</span>;
  } catch {
    return <span className="muted">binary, {bytes(size)}</span>;
  }
}
