/** One queue: its backlog, its dead letters, its workers and its settings. */

import type { Queue } from "@millstream/v1/queue_service_pb";
import { AclOperation } from "@millstream/v1/security_service_pb";
import { useQuery } from "@tanstack/react-query";
import { SearchX, Trash2 } from "lucide-react";
import { useState } from "react";
import { queues } from "../api/clients";
import { useMayOn } from "../api/permissions";
import { useFailure } from "../api/queries";
import { href, navigate } from "../route";
import { asCode } from "../text/names";
import { count, counted, duration, listed } from "../text/numbers";
import { Button } from "../ui/button";
import { FormDialog } from "../ui/dialog";
import { Page, Stat, Stats } from "../ui/layout";
import { Notice, withCode } from "../ui/notices";
import { Empty, Loaded } from "../ui/states";
import { figuresOf } from "./figures";
import { DeadLetters, Partitions, placeOf, Settings, Topics, Workers } from "./queue_tables";
import { QueueBadge } from "./status";

const PARENT = { page: "queues", title: "Queues" };

export function QueuePage({ name }: { name: string }) {
  const may = useMayOn("groups", name);
  const [isDeleting, setDeleting] = useState(false);
  const query = useQuery({
    queryKey: ["queue", name],
    queryFn: ({ signal }) => queues.describeQueue({ groupId: name }, { signal }),
  });
  if (useFailure(query)?.reason === "UNKNOWN_GROUP") {
    return (
      <Page title={name} parent={PARENT}>
        <Empty icon={SearchX} title="There is no such queue">
          <p>It may have been deleted, or its first worker has not started yet.</p>
        </Empty>
      </Page>
    );
  }
  const known = query.data?.queue;
  const actions = known && may(AclOperation.DELETE) && (
    <Button icon={Trash2} onClick={() => setDeleting(true)}>
      Delete
    </Button>
  );
  return (
    <Page
      title={name}
      parent={PARENT}
      badge={known && <QueueBadge queue={known} />}
      actions={actions}
    >
      <Loaded query={query}>
        {({ queue }) =>
          queue && (
            <>
              <Problems queue={queue} />
              <Summary queue={queue} />
              <DeadLetters queue={queue} />
              <Topics queue={queue} />
              <Partitions queue={queue} />
              <Workers queue={queue} />
              <Settings queue={queue} />
              {isDeleting && <DeleteDialog queue={queue} onClose={() => setDeleting(false)} />}
            </>
          )
        }
      </Loaded>
    </Page>
  );
}

function Problems({ queue }: { queue: Queue }) {
  const { blocked, unknown, expired, discarded } = figuresOf(queue);
  const texts = [
    blocked[0] &&
      `In ${listed(blocked.map(placeOf).map(asCode))}, the queue ${blocked[0].problem}.`,
    unknown[0] &&
      `The depth may be higher, because no leader responded for ${listed(unknown.map(placeOf).map(asCode))}.`,
    expired && `Retention or a trim has deleted ${counted(expired, "unfinished record")}.`,
    discarded &&
      `The queue has discarded ${counted(discarded, "failed record")} without a dead-letter topic.`,
  ];
  return texts.map(
    (text) =>
      !!text && (
        <Notice key={text} tone="warning">
          {withCode(text)}
        </Notice>
      ),
  );
}

function Summary({ queue }: { queue: Queue }) {
  const { depth, oldestAgeMs, inProgress, delayed, deadLetters } = figuresOf(queue);
  return (
    <Stats>
      <Stat name="Depth" value={count(depth)} note={`unfinished, ${count(delayed)} delayed`} />
      <Stat name="Oldest record" value={duration(oldestAgeMs)} note="since it was sent" />
      <Stat
        name="In progress"
        value={count(inProgress)}
        note={`on ${counted(queue.memberCount, "worker")}`}
      />
      <Stat
        name="Dead letters"
        value={count(deadLetters)}
        tone={deadLetters ? "warning" : undefined}
        note="not sent again yet"
      />
    </Stats>
  );
}

function DeleteDialog({ queue, onClose }: { queue: Queue; onClose: () => void }) {
  const { groupId, memberCount } = queue;
  async function remove() {
    await queues.deleteQueue({ groupId });
    navigate(href("queues"));
    return `Deleted the queue ${groupId}.`;
  }
  return (
    <FormDialog
      title={`Delete ${groupId}`}
      action="Delete the queue"
      confirm={groupId}
      disabled={memberCount > 0}
      submit={remove}
      onClose={onClose}
    >
      <p>
        The records and the dead letters stay in their topics. A worker that starts later creates a
        new queue, which may deliver all records again.
      </p>
      {memberCount > 0 && (
        <Notice tone="warning">Stop the queue’s {counted(memberCount, "worker")} first.</Notice>
      )}
    </FormDialog>
  );
}
