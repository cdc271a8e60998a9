/** One consumer group: its lag, its members, and the causes of its rebalances. */

import type {
  DescribeGroupResponse,
  GroupLag,
  PartitionLag,
} from "@millstream/v1/group_coordinator_service_pb";
import { AclOperation } from "@millstream/v1/security_service_pb";
import { useQuery } from "@tanstack/react-query";
import { RotateCcw, SearchX, Trash2 } from "lucide-react";
import { useMemo, useState } from "react";
import { coordinator } from "../api/clients";
import { useMayOn } from "../api/permissions";
import { useFailure } from "../api/queries";
import { href, navigate } from "../route";
import { compact, count, counted, sampledDuration } from "../text/numbers";
import { Button } from "../ui/button";
import { Chart } from "../ui/chart";
import { FormDialog } from "../ui/dialog";
import { Card, Page, Stat, Stats } from "../ui/layout";
import { Notice } from "../ui/notices";
import { Empty, Loaded } from "../ui/states";
import { DeadLettersLink } from "./dead_letters_link";
import { Members, Partitions, Rebalances } from "./group_tables";
import { MissingCoordinators, StateBadge } from "./lag";
import { Problems } from "./problems";
import { ResetDialog } from "./reset_dialog";
import { SkipDialog } from "./skip_dialog";
import { lagText, wordingOf } from "./status";

const PARENT = { page: "groups", title: "Groups" };

export function GroupPage({ name }: { name: string }) {
  const may = useMayOn("groups", name);
  const [dialog, setDialog] = useState<"reset" | "delete">();
  const [skipped, setSkipped] = useState<PartitionLag>();
  const query = useQuery({
    queryKey: ["group", name],
    async queryFn({ signal }) {
      const [group, lags] = await Promise.all([
        coordinator.describeGroup({ groupId: name }, { signal }),
        coordinator.describeLag({ groupIds: [name], includePartitions: true }, { signal }),
      ]);
      return { group, lags, lag: lags.groups[0] };
    },
  });
  if (useFailure(query)?.reason === "UNKNOWN_GROUP") {
    return (
      <Page title={name} parent={PARENT}>
        <Empty icon={SearchX} title="There is no such group">
          <p>It may have been deleted, or its offsets may have expired.</p>
        </Empty>
      </Page>
    );
  }
  const { group, lag } = query.data ?? {};
  const close = () => setDialog(undefined);
  const actions = group && (
    <>
      {!!lag?.topics.length && <DeadLettersLink groupId={name} sources={lag.topics} />}
      {may(AclOperation.READ) && !!lag?.topics.length && (
        <Button icon={RotateCcw} onClick={() => setDialog("reset")}>
          Reset offsets
        </Button>
      )}
      {may(AclOperation.DELETE) && (
        <Button icon={Trash2} onClick={() => setDialog("delete")}>
          Delete
        </Button>
      )}
    </>
  );
  return (
    <Page
      title={name}
      parent={PARENT}
      badge={group && <StateBadge state={group.state} />}
      actions={actions}
    >
      <Loaded query={query}>
        {({ group, lags, lag }) => (
          <>
            <MissingCoordinators lag={lags} />
            {lag && <Problems lag={lag} />}
            {lag && <LagSummary group={group} lag={lag} intervalMs={lags.historyIntervalMs} />}
            <Partitions
              group={group}
              lag={lag}
              onSkip={may(AclOperation.READ) ? setSkipped : undefined}
            />
            <Members group={group} />
            <Rebalances group={group} />
            {dialog === "reset" && lag && <ResetDialog lag={lag} onClose={close} />}
            {skipped && (
              <SkipDialog
                groupId={name}
                topic={skipped.topic}
                partition={skipped.partition}
                onClose={() => setSkipped(undefined)}
              />
            )}
            {dialog === "delete" && <DeleteDialog group={group} onClose={close} />}
          </>
        )}
      </Loaded>
    </Page>
  );
}

function LagSummary({
  group,
  lag,
  intervalMs,
}: {
  group: DescribeGroupResponse;
  lag: GroupLag;
  intervalMs: number;
}) {
  const status = wordingOf(lag.status);
  const chart = useMemo(() => {
    const nowMs = Date.now();
    const values = lag.history.map(Number);
    const timesMs = values.map((_, index) => nowMs - (values.length - 1 - index) * intervalMs);
    return { timesMs, series: [{ name: "Lag", color: "chart-1", values }] };
  }, [lag.history, intervalMs]);
  return (
    <>
      <Stats>
        <Stat name="Lag" value={lagText(lag)} note="records not yet processed" />
        <Stat
          name="Time behind"
          value={sampledDuration(lag.lagMs)}
          note="in the slowest partition"
        />
        <Stat name="Status" value={status.name} tone={status.tone} note={status.note} />
        <Stat
          name="Members"
          value={count(group.members.length)}
          note={`reading ${counted(lag.topics.length, "topic")}`}
        />
      </Stats>
      {lag.history.length > 1 && (
        <Card title="Lag in records">
          <Chart
            label={`${status.name}: ${status.note}.`}
            {...chart}
            format={compact}
            height={160}
          />
        </Card>
      )}
    </>
  );
}

function DeleteDialog({ group, onClose }: { group: DescribeGroupResponse; onClose: () => void }) {
  const { groupId, members } = group;
  async function remove() {
    await coordinator.deleteGroup({ groupId });
    navigate(href("groups"));
    return `Deleted the group ${groupId}.`;
  }
  return (
    <FormDialog
      title={`Delete ${groupId}`}
      action="Delete the group"
      confirm={groupId}
      disabled={members.length > 0}
      submit={remove}
      onClose={onClose}
    >
      <p>
        This deletes the group’s committed offsets, and cannot be undone. The records stay in their
        topics.
      </p>
      {members.length > 0 && (
        <Notice tone="warning">Stop the group’s {counted(members.length, "member")} first.</Notice>
      )}
    </FormDialog>
  );
}
