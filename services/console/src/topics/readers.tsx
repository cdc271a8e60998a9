/** Names the readers of topics: their consumer groups and their queues. */

import type { TopicReader, TopicReaders } from "@millstream/v1/record_service_pb";
import { useFailure, useReaders } from "../api/queries";
import { href } from "../route";
import { escaped } from "../text/escapes";
import { asCode } from "../text/names";
import { listed, UNKNOWN } from "../text/numbers";
import { Links } from "../ui/layout";
import { Notice, withCode } from "../ui/notices";
import { Warnings } from "../ui/states";

function pageOf(reader: TopicReader): string {
  return reader.isQueue ? "queues" : "groups";
}

function kindOf(reader: TopicReader): string {
  return reader.isQueue ? "queue" : "group";
}

export function ReaderName({ reader }: { reader: TopicReader }) {
  return (
    <span className="links">
      <a className="name" href={href(pageOf(reader), reader.groupId)}>
        {escaped(reader.groupId)}
      </a>
      <span className="muted">{kindOf(reader)}</span>
    </span>
  );
}

/** Says why a list of readers may be incomplete. */
export function Omissions({ readers }: { readers: TopicReaders | undefined }) {
  return <Warnings texts={readers?.omissions ?? []} />;
}

/** Links to the first few readers of one topic among `readers`. */
export function ReaderLinks({ topic, readers }: { topic: string; readers?: TopicReaders }) {
  const own = readers?.visible.filter(({ topics }) => topics.includes(topic)) ?? [];
  if (!readers || (!own.length && readers.omissions.length)) return UNKNOWN;
  const pages = new Map(own.map((reader) => [reader.groupId, pageOf(reader)]));
  return <Links page={(name) => pages.get(name) ?? ""} names={[...pages.keys()]} />;
}

/** Warns of the readers of a topic whose records are about to be deleted. */
export function ReadersWarning({ topic }: { topic: string }) {
  const query = useReaders([topic]);
  const failure = useFailure(query);
  const names = query.data?.visible.map((one) => `the ${kindOf(one)} ${asCode(one.groupId)}`);
  return (
    <>
      {!!names?.length && (
        <Notice tone="warning">The topic is read by {withCode(listed(names))}.</Notice>
      )}
      {failure && (
        <Notice tone="warning">The topic’s readers are unknown. {withCode(failure.message)}</Notice>
      )}
      <Omissions readers={query.data} />
    </>
  );
}
