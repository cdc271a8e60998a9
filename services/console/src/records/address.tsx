/** The address of a record's page. */

import { parsePlace, type RecordAddress } from "../logs/model/line";
import { href } from "../route";
import { escaped } from "../text/escapes";

export function recordHref({ topic, partition, offset }: RecordAddress): string {
  return href("records", topic, { partition: String(partition), offset: String(offset) });
}

/** Returns undefined if an address lacks a part, or has an invalid one. */
export function placeIn(topic: string, params: URLSearchParams): RecordAddress | undefined {
  const place = parsePlace(`${topic}:${params.get("partition")}:${params.get("offset")}`);
  return place?.topic === topic ? place : undefined;
}

/** Names a record as the command line does. */
export function placeText({ topic, partition, offset }: RecordAddress): string {
  return `${topic}:${partition}@${offset}`;
}

export function RecordLink({ place }: { place: RecordAddress }) {
  return <a href={recordHref(place)}>{escaped(placeText(place))}</a>;
}
