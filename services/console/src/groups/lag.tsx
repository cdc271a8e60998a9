/** Shows the state and the lag of groups. */

import {
  type ConsumptionStatus,
  type DescribeLagResponse,
  type GroupLag,
  GroupState,
} from "@millstream/v1/group_coordinator_service_pb";
import type { ReactNode } from "react";
import { sentence } from "../api/failure";
import { href } from "../route";
import { escaped } from "../text/escapes";
import { count, sampledDuration } from "../text/numbers";
import { Badge, Links } from "../ui/layout";
import { Notice, withCode } from "../ui/notices";
import { type Column, Table } from "../ui/table";
import { lagText, urgencyOf, wordingOf } from "./status";

const [SPARK_WIDTH, SPARK_HEIGHT] = [72, 20];

export function StatusBadge({ status }: { status: ConsumptionStatus | undefined }) {
  const { name, tone } = wordingOf(status);
  return <Badge tone={tone}>{name}</Badge>;
}

/** The state concerns only the membership. A stable group may be stuck, so it is not green. */
export function StateBadge({ state }: { state: GroupState }) {
  if (state === GroupState.STABLE) return <Badge tone="neutral">Stable</Badge>;
  if (state === GroupState.EMPTY) return <Badge tone="neutral">No members</Badge>;
  return <Badge tone="warning">Rebalancing</Badge>;
}

function History({ group }: { group: GroupLag }) {
  const values = group.history.map(Number);
  const highest = Math.max(1, ...values);
  const points = values.map(
    (value, index) =>
      `${(index / Math.max(1, values.length - 1)) * SPARK_WIDTH},${(1 - value / highest) * SPARK_HEIGHT}`,
  );
  return (
    <span className={`trend ${wordingOf(group.status).tone}`}>
      <svg viewBox={`-1 -1 ${SPARK_WIDTH + 2} ${SPARK_HEIGHT + 2}`} aria-hidden="true">
        <polyline points={points.join(" ")} />
      </svg>
    </span>
  );
}

export function MissingCoordinators({ lag }: { lag: DescribeLagResponse }) {
  return (
    lag.failures.length > 0 && (
      <Notice tone="warning">
        Groups may be missing or out of date. {withCode(lag.failures.map(sentence).join(" "))}
      </Notice>
    )
  );
}

interface Props {
  groups: GroupLag[];
  showsTopics?: boolean;
  empty: ReactNode;
}

export function LagTable({ groups, showsTopics, empty }: Props) {
  const topics: Column<GroupLag> = {
    title: "Topics",
    minor: true,
    cell: (group) => <Links page="topics" names={group.topics} />,
  };
  const columns: Column<GroupLag>[] = [
    {
      title: "Group",
      sortKey: (group) => group.groupId,
      cell: (group) => (
        <a className="name" href={href("groups", group.groupId)}>
          {escaped(group.groupId)}
        </a>
      ),
    },
    {
      title: "State",
      minor: true,
      sortKey: (group) => group.state,
      cell: (group) => <StateBadge state={group.state} />,
    },
    {
      title: "Members",
      numeric: true,
      minor: true,
      sortKey: (group) => group.memberCount,
      cell: (group) => count(group.memberCount),
    },
    ...(showsTopics ? [topics] : []),
    {
      title: "Lag",
      numeric: true,
      sortKey: (group) => group.lagRecords,
      cell: (group) => lagText(group),
    },
    {
      title: "Time behind",
      numeric: true,
      sortKey: (group) => group.lagMs,
      cell: (group) => sampledDuration(group.lagMs),
    },
    { title: "Last 10 minutes", minor: true, cell: (group) => <History group={group} /> },
    {
      title: "Status",
      sortKey: (group) => urgencyOf(group.status),
      cell: (group) => <StatusBadge status={group.status} />,
    },
  ];
  return (
    <Table
      name="groups"
      columns={columns}
      rows={groups}
      rowKey={(group) => group.groupId}
      sort="-Status"
      empty={empty}
    />
  );
}
