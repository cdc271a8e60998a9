/** One record: its content, its trace, and the groups and queues that have passed it. */

import {
  type DeadLetterOrigin,
  type DescribeRecordResponse,
  RecordStatus,
} from "@millstream/v1/record_service_pb";
import { AclOperation } from "@millstream/v1/security_service_pb";
import { useQuery } from "@tanstack/react-query";
import { ChevronLeft, ChevronRight, History, Lock, SearchX, Send, Waypoints } from "lucide-react";
import { type ReactNode, useState } from "react";
import { records } from "../api/clients";
import { useMay } from "../api/permissions";
import { useFailure } from "../api/queries";
import { SkipDialog } from "../groups/skip_dialog";
import { Line, placeId, type RecordAddress } from "../logs/model/line";
import { href, useRoute } from "../route";
import { escaped } from "../text/escapes";
import { historyHref } from "../topics/records/navigation";
import { Button } from "../ui/button";
import { Badge, Card, Page } from "../ui/layout";
import { Notice, withCode } from "../ui/notices";
import { Empty, Loaded, Warnings } from "../ui/states";
import { placeIn, placeText, RecordLink, recordHref } from "./address";
import { Content } from "./content";
import { ReaderProgressCard } from "./progress";
import { ResendDialog } from "./resend_dialog";
import { SkipButton } from "./skip_button";
import "../styles/record.css";

const PARENT = { page: "topics", title: "Topics" };
// Each refresh reads the record again, and may search for its dead letters.
const REFRESH_MS = 10_000;
// After these failures, a record that was loaded earlier must not stay on the page.
const ABSENCES: Record<string, { icon: typeof Lock; title: string }> = {
  PERMISSION_DENIED: { icon: Lock, title: "You may not read this record" },
  UNKNOWN_TOPIC: { icon: SearchX, title: "There is no such topic" },
  UNKNOWN_PARTITION: { icon: SearchX, title: "There is no such partition" },
};

export function RecordPage({ topic }: { topic: string }) {
  const place = placeIn(topic, useRoute().params);
  if (place) return <DescribedRecord key={placeId(place)} place={place} />;
  return (
    <Page title="Record" parent={PARENT}>
      <Empty icon={SearchX} title="This address names no record">
        <p>
          It must end like <code>#/records/orders?partition=0&offset=17</code>.
        </p>
      </Empty>
    </Page>
  );
}

function DescribedRecord({ place }: { place: RecordAddress }) {
  const mayWrite = useMay("anyTopic")(AclOperation.WRITE);
  const [isResending, setResending] = useState(false);
  const [skippingGroup, setSkippingGroup] = useState<string>();
  const query = useQuery({
    queryKey: ["record", placeId(place)],
    queryFn: ({ signal }) => records.describeRecord(place, { signal }),
    refetchInterval: REFRESH_MS,
    gcTime: 0,
  });
  const failure = useFailure(query);
  const absence = ABSENCES[failure?.reason ?? ""];
  if (failure && absence) {
    return (
      <Page title={placeText(place)} parent={PARENT}>
        <Empty {...absence}>
          <p>{withCode(failure.message)}</p>
        </Empty>
      </Page>
    );
  }
  const { record, origin, traceId, previousOffset, nextOffset, status } = query.data ?? {};
  const line = record && new Line(place.topic, record, [], undefined, {}, query.data);
  const history = line && historyHref(line);
  const actions = query.data && (
    <>
      <Neighbor place={place} offset={previousOffset}>
        <ChevronLeft aria-hidden />
        Previous
      </Neighbor>
      <Neighbor place={place} offset={nextOffset}>
        Next
        <ChevronRight aria-hidden />
      </Neighbor>
      {history && (
        <a className="button plain" href={history}>
          <History aria-hidden />
          History of the key
        </a>
      )}
      {line && traceId && (
        <a
          className="button plain"
          href={href("logs", "", { trace: traceId, at: String(line.timestampMs) })}
        >
          <Waypoints aria-hidden />
          Show the trace
        </a>
      )}
      {line && mayWrite && (
        <Button icon={Send} onClick={() => setResending(true)}>
          Send again
        </Button>
      )}
    </>
  );
  return (
    <Page
      title={placeText(place)}
      parent={PARENT}
      badge={status === RecordStatus.ABORTED && <Badge tone="warning">Aborted</Badge>}
      actions={actions}
    >
      <Loaded query={query}>
        {(described) =>
          line ? (
            <>
              {described.explanation && (
                <Notice tone="warning">
                  {described.explanation} <NextRecord place={place} described={described} />
                </Notice>
              )}
              {origin && <Origin origin={origin} />}
              <Warnings texts={described.warnings} />
              <Content line={line} />
              {described.readers && (
                <ReaderProgressCard
                  readers={described.readers}
                  action={(reader) => <SkipButton reader={reader} onSkip={setSkippingGroup} />}
                />
              )}
            </>
          ) : (
            <Card>
              <Empty icon={SearchX} title="There is no record at this offset">
                <p>{described.explanation}</p>
                <NextRecord place={place} described={described} />
              </Empty>
            </Card>
          )
        }
      </Loaded>
      {skippingGroup && (
        <SkipDialog
          groupId={skippingGroup}
          {...place}
          onClose={() => setSkippingGroup(undefined)}
        />
      )}
      {line && isResending && (
        <ResendDialog
          line={line}
          proposedTopic={origin?.place?.topic ?? place.topic}
          onClose={() => setResending(false)}
        />
      )}
    </Page>
  );
}

function Neighbor(props: {
  place: RecordAddress;
  offset: bigint | undefined;
  children: ReactNode;
}) {
  const { place, offset, children } = props;
  if (offset === undefined) return <Button disabled>{children}</Button>;
  return (
    <a className="button plain" href={recordHref({ ...place, offset })}>
      {children}
    </a>
  );
}

function NextRecord({
  place,
  described,
}: {
  place: RecordAddress;
  described: DescribeRecordResponse;
}) {
  const offset = described.nextOffset;
  if (offset === undefined) return <span>No record follows yet.</span>;
  return <a href={recordHref({ ...place, offset })}>Go to the next record, at offset {offset}</a>;
}

function Origin({ origin: { place, groupId, error } }: { origin: DeadLetterOrigin }) {
  return (
    <Notice tone="info">
      This is a dead letter of <code>{escaped(groupId)}</code>, for the record{" "}
      {place && <RecordLink place={place} />}. {error && `Its error: ${escaped(error)}`}
    </Notice>
  );
}
