/** One topic: its records, its size and traffic, its partitions, its readers, its schemas and its settings. */

import type { TopicUsage } from "@millstream/v1/monitoring_service_pb";
import { AclOperation } from "@millstream/v1/security_service_pb";
import { useQuery } from "@tanstack/react-query";
import { Plus, Scissors, ScrollText, SearchX, Send, Trash2 } from "lucide-react";
import { useState } from "react";
import { metadata, monitoring } from "../api/clients";
import { useMay, useMayOn, usePermissionsOn } from "../api/permissions";
import { useFailure, useLag, useQueues } from "../api/queries";
import { sourceTopics } from "../groups/dead_letters";
import { LagTable, MissingCoordinators } from "../groups/lag";
import { ALL_SPANS } from "../logs/model/spans";
import { MissingQueues, QueueTable } from "../queues/queue_list";
import { href, useRoute } from "../route";
import { SchemasTab } from "../schemas/schemas_tab";
import { byteRate, bytes, count, counted, rate } from "../text/numbers";
import { Button } from "../ui/button";
import { Card, Page, Stat, Stats, Tabs } from "../ui/layout";
import { Empty, Loaded, Skeleton } from "../ui/states";
import { DeleteDialog } from "./dialogs/delete_dialog";
import { GrowDialog } from "./dialogs/grow_dialog";
import { SendDialog } from "./dialogs/send_dialog";
import { TrimDialog } from "./dialogs/trim_dialog";
import { PartitionMap } from "./partition_map";
import { RecordsTab } from "./records/records_tab";
import { logsParams, selectionOf } from "./records/selection";
import { Settings } from "./settings";
import { MissingBrokers, OFFSETS_HINT, TopicBadge } from "./status";
import { ArchiveSize, UploadLag, UploadProblem } from "./tiers";

const PARENT = { page: "topics", title: "Topics" };
const ACTIONS = [
  { title: "Send a record", icon: Send, needs: AclOperation.WRITE, Dialog: SendDialog },
  { title: "Add partitions", icon: Plus, needs: AclOperation.ALTER, Dialog: GrowDialog },
  { title: "Trim", icon: Scissors, needs: AclOperation.DELETE, Dialog: TrimDialog },
  { title: "Delete", icon: Trash2, needs: AclOperation.DELETE, Dialog: DeleteDialog },
];

export function TopicPage({ name }: { name: string }) {
  const may = useMayOn("topics", name);
  const knowsPermissions = usePermissionsOn("topics", name).isFetched;
  const seesGroups = useMay("anyGroup")(AclOperation.DESCRIBE);
  const seesSettings = may(AclOperation.DESCRIBE_CONFIGS);
  const { params } = useRoute();
  const wantedTab = params.get("tab") ?? "";
  const [action, setAction] = useState<(typeof ACTIONS)[number]>();
  // An action may have added or deleted records, so the table is read again after each.
  const [actionsClosed, setActionsClosed] = useState(0);
  const query = useQuery({
    queryKey: ["topic", name],
    async queryFn({ signal }) {
      const [described, used] = await Promise.all([
        metadata.describeTopics({ names: [name] }, { signal }),
        monitoring.describeTopicUsage({ topics: [name], includePartitions: true }, { signal }),
      ]);
      const [topic, usage] = [described.topics[0], used.topics[0]];
      if (!topic || !usage) throw new Error("the broker did not describe the topic");
      return { topic, usage, missing: used.missingBrokerIds };
    },
  });
  if (useFailure(query)?.reason === "UNKNOWN_TOPIC") {
    return (
      <Page title={name} parent={PARENT}>
        <Empty icon={SearchX} title="There is no such topic">
          <p>It may have been deleted.</p>
        </Empty>
      </Page>
    );
  }
  const usage = query.data?.usage;
  const tabs = {
    ...(may(AclOperation.READ) && !usage?.internal && { records: "Records" }),
    overview: "Overview",
    ...(!usage?.internal && { schemas: "Schemas" }),
    ...(seesSettings && { settings: "Settings" }),
  };
  const firstTab = knowsPermissions ? (Object.keys(tabs)[0] ?? "") : "";
  const tab = Object.hasOwn(tabs, wantedTab) && knowsPermissions ? wantedTab : firstTab;
  const actions = usage && (
    <>
      {may(AclOperation.READ) && (
        <a
          className="button primary"
          href={href("logs", "", {
            topics: name,
            ...logsParams(selectionOf(params), Boolean(usage.traffic?.recordsInPerS)),
            ...ALL_SPANS,
          })}
        >
          <ScrollText aria-hidden />
          Search and chart
        </a>
      )}
      {ACTIONS.filter(({ needs }) => may(needs) && !usage.internal).map((one) => (
        <Button key={one.title} icon={one.icon} onClick={() => setAction(one)}>
          {one.title}
        </Button>
      ))}
    </>
  );
  return (
    <Page
      title={name}
      parent={PARENT}
      badge={usage && <TopicBadge topic={usage} />}
      actions={actions}
    >
      <Loaded query={query}>
        {({ topic, usage, missing }) => (
          <>
            {!tab && <Skeleton />}
            {tab && Object.keys(tabs).length > 1 && <Tabs titles={tabs} current={tab} />}
            {tab === "records" && (
              <RecordsTab
                key={`${topic.topicId.join()} ${actionsClosed}`}
                topic={name}
                partitionCount={usage.partitionCount}
              />
            )}
            {tab === "schemas" && (
              <SchemasTab topic={name} sources={sourceTopics(topic)} seesSettings={seesSettings} />
            )}
            {tab === "settings" && (
              <Settings name={name} mayChange={may(AclOperation.ALTER_CONFIGS)} />
            )}
            {tab === "overview" && (
              <>
                <MissingBrokers ids={missing} />
                <UploadProblem usage={usage} />
                <Figures usage={usage} />
                <p className="search-note">{OFFSETS_HINT}</p>
                <PartitionMap topic={topic} usage={usage} />
                {seesGroups && <Groups name={name} />}
                {seesGroups && <Queues name={name} />}
              </>
            )}
            {action && (
              <action.Dialog
                key={topic.topicId.join()}
                isUsageComplete={!missing.length && !usage.offlinePartitionCount}
                topic={topic}
                usage={usage}
                onClose={() => {
                  setAction(undefined);
                  setActionsClosed((closed) => closed + 1);
                }}
              />
            )}
          </>
        )}
      </Loaded>
    </Page>
  );
}

function Figures({ usage }: { usage: TopicUsage }) {
  const { archive, traffic } = usage;
  return (
    <Stats>
      <Stat
        name="Offsets"
        value={count(usage.recordCount)}
        note={`in ${counted(usage.partitionCount, "partition")}`}
      />
      <Stat
        name={archive ? "On disk" : "Size"}
        value={bytes(usage.sizeBytes)}
        note={`${bytes(usage.diskBytes)} with all replicas`}
      />
      {archive && <ArchiveSize archive={archive} />}
      <Stat
        name="Records in"
        value={rate(traffic?.recordsInPerS)}
        note={byteRate(traffic?.bytesInPerS)}
      />
      <Stat name="Bytes out" value={byteRate(traffic?.bytesOutPerS)} note="to consumers" />
      {archive && <UploadLag archive={archive} />}
    </Stats>
  );
}

function Groups({ name }: { name: string }) {
  return (
    <Card title="Groups that read this topic">
      <Loaded query={useLag(name)}>
        {(lag) => (
          <>
            <MissingCoordinators lag={lag} />
            <LagTable groups={lag.groups} empty="No consumer group reads this topic." />
          </>
        )}
      </Loaded>
    </Card>
  );
}

function Queues({ name }: { name: string }) {
  return (
    <Card title="Queues that read this topic">
      <Loaded query={useQueues()}>
        {({ queues, problems }) => (
          <>
            <MissingQueues problems={problems} />
            <QueueTable queues={queues} topic={name} empty="No queue reads this topic." />
          </>
        )}
      </Loaded>
    </Card>
  );
}
