import type { TopicUsage } from "@millstream/v1/monitoring_service_pb";
import { AclOperation } from "@millstream/v1/security_service_pb";
import { useQuery } from "@tanstack/react-query";
import { Layers, Plus } from "lucide-react";
import { useState } from "react";
import { useMay } from "../api/permissions";
import { allTopics, useReaders } from "../api/queries";
import { href, setParams, useRoute } from "../route";
import { byteRate, bytes, count, counted, rate, sum } from "../text/numbers";
import { Button } from "../ui/button";
import { Card, Page, Stat, Stats } from "../ui/layout";
import { Empty, Loaded } from "../ui/states";
import { type Column, FilterBox, Table, useFilter } from "../ui/table";
import { CreateDialog } from "./dialogs/create_dialog";
import { ReaderLinks } from "./readers";
import { MissingBrokers, OFFSETS_HINT, TopicBadge } from "./status";
import { archiveColumns } from "./tiers";

export function TopicsPage() {
  const [onCluster, onTopics] = [useMay("cluster"), useMay("anyTopic")];
  const [isCreating, setIsCreating] = useState(false);
  const create = (onCluster(AclOperation.CREATE) || onTopics(AclOperation.CREATE)) && (
    <Button kind="primary" icon={Plus} onClick={() => setIsCreating(true)}>
      Create a topic
    </Button>
  );
  return (
    <Page title="Topics" actions={create}>
      <Loaded query={useQuery(allTopics)}>
        {({ topics, missingBrokerIds }) => (
          <>
            <MissingBrokers ids={missingBrokerIds} />
            <TopicList all={topics} />
          </>
        )}
      </Loaded>
      {isCreating && <CreateDialog onClose={() => setIsCreating(false)} />}
    </Page>
  );
}

function TopicList({ all }: { all: TopicUsage[] }) {
  const showsInternal = useRoute().params.has("internal");
  const seesGroups = useMay("anyGroup")(AclOperation.DESCRIBE);
  const matches = useFilter();
  const readers = useReaders().data;
  const topics = all.filter((topic) => showsInternal || !topic.internal);
  const hasArchive = topics.some((topic) => topic.archive);
  const sizeTitle = hasArchive ? "On disk" : "Size";
  const archived = bytes(sum(topics, (topic) => topic.archive?.sizeBytes));
  const columns: Column<TopicUsage>[] = [
    {
      title: "Topic",
      sortKey: (topic) => topic.name,
      cell: (topic) => (
        <span className="links">
          <a className="name" href={href("topics", topic.name)}>
            {topic.name}
          </a>
          <TopicBadge topic={topic} />
        </span>
      ),
    },
    {
      title: "Partitions",
      numeric: true,
      minor: true,
      sortKey: (topic) => topic.partitionCount,
      cell: (topic) => count(topic.partitionCount),
    },
    {
      title: "Replicas",
      numeric: true,
      minor: true,
      sortKey: (topic) => topic.replicationFactor,
      cell: (topic) => topic.replicationFactor,
    },
    {
      title: "Offsets",
      hint: OFFSETS_HINT,
      numeric: true,
      minor: true,
      sortKey: (topic) => topic.recordCount,
      cell: (topic) => count(topic.recordCount),
    },
    {
      title: sizeTitle,
      numeric: true,
      sortKey: (topic) => topic.sizeBytes,
      cell: (topic) => bytes(topic.sizeBytes),
    },
    ...(hasArchive ? archiveColumns((topic: TopicUsage) => topic.archive) : []),
    {
      title: "Records in",
      numeric: true,
      sortKey: (topic) => topic.traffic?.recordsInPerS,
      cell: (topic) => rate(topic.traffic?.recordsInPerS),
    },
    {
      title: "Bytes in",
      numeric: true,
      minor: true,
      sortKey: (topic) => topic.traffic?.bytesInPerS,
      cell: (topic) => byteRate(topic.traffic?.bytesInPerS),
    },
    {
      title: "Read by",
      minor: true,
      cell: (topic) => <ReaderLinks topic={topic.name} readers={readers} />,
    },
  ];
  const controls = (
    <div className="actions">
      {all.some((topic) => topic.internal) && (
        <label className="check">
          <input
            type="checkbox"
            checked={showsInternal}
            onChange={() => setParams({ internal: showsInternal ? "" : "1" })}
          />
          Internal topics
        </label>
      )}
      <FilterBox label="Filter by name" />
    </div>
  );
  return (
    <>
      {topics.length > 0 && (
        <Stats>
          <Stat
            name="Topics"
            value={count(topics.length)}
            note={counted(
              sum(topics, (topic) => topic.partitionCount),
              "partition",
            )}
          />
          <Stat
            name={sizeTitle}
            value={bytes(sum(topics, (topic) => topic.sizeBytes))}
            note={`${bytes(sum(topics, (topic) => topic.diskBytes))} with all replicas${hasArchive ? `, and ${archived} in the archive` : ""}`}
          />
          <Stat
            name="Records in"
            value={rate(sum(topics, (topic) => topic.traffic?.recordsInPerS))}
            note={byteRate(sum(topics, (topic) => topic.traffic?.bytesInPerS))}
          />
          <Stat
            name="Bytes out"
            value={byteRate(sum(topics, (topic) => topic.traffic?.bytesOutPerS))}
            note="to consumers"
          />
        </Stats>
      )}
      <Card title="All topics" aside={controls}>
        {topics.length ? (
          <Table
            name="topics"
            columns={seesGroups ? columns : columns.slice(0, -1)}
            rows={topics.filter((topic) => matches(topic.name))}
            rowKey={(topic) => topic.name}
            sort="Topic"
            empty="No topic matches the filter."
          />
        ) : (
          <Empty icon={Layers} title="There are no topics">
            <p>Create a topic, or send a first record from a terminal:</p>
            <pre>echo hello | millstream produce greetings -b {location.host}</pre>
          </Empty>
        )}
      </Card>
    </>
  );
}
