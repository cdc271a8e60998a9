/** The settings of a topic, with the origin of each value. */

import { create } from "@bufbuild/protobuf";
import { type ConfigEntry, ConfigSource } from "@millstream/v1/metadata_service_pb";
import { PolicySchema } from "@millstream/v1/policy_service_pb";
import { useQuery } from "@tanstack/react-query";
import { Pencil } from "lucide-react";
import { useState } from "react";
import { metadata, monitoring, visible } from "../api/clients";
import { useSettings } from "../api/queries";
import { usePolicyTest } from "../policies/queries";
import { bytes, counted } from "../text/numbers";
import { Button } from "../ui/button";
import { FormDialog } from "../ui/dialog";
import { Input } from "../ui/fields";
import { Card } from "../ui/layout";
import { Notice } from "../ui/notices";
import { SettingName, SettingValue, settingReading } from "../ui/setting";
import { Loaded } from "../ui/states";
import { type Column, FilterBox, Table, useFilter } from "../ui/table";

const ORIGINS: Partial<Record<ConfigSource, string>> = {
  [ConfigSource.TOPIC]: "This topic",
  [ConfigSource.CLUSTER]: "Cluster",
  [ConfigSource.DEFAULT]: "Default",
};
// The settings that decide which records are deleted, or can be lost.
const DESTRUCTIVE =
  /(?<!local\.)retention|cleanup|compaction|dead\.letter|unclean|remote\.(storage|log\.delete)/;
// In binary data, a mask writes asterisks. The command line has the same query.
const MASKED_KEYS = 'key~"MASKED-|[*]{3}"';

export function Settings({ name, mayChange }: { name: string; mayChange: boolean }) {
  const [edited, setEdited] = useState<ConfigEntry>();
  const matches = useFilter();
  const query = useSettings(name);
  const columns: Column<ConfigEntry>[] = [
    {
      title: "Setting",
      sortKey: (entry) => entry.key,
      cell: (entry) => (
        <div className="described">
          <SettingName name={entry.key} />
          <small className="minor">{entry.documentation}</small>
        </div>
      ),
    },
    {
      title: "Value",
      cell: (entry) => <SettingValue name={entry.key} value={entry.value} />,
    },
    {
      title: "Origin",
      minor: true,
      sortKey: (entry) => entry.source,
      cell: ({ source }) => (
        <span className={`badge ${source === ConfigSource.TOPIC ? "accent" : "neutral"}`}>
          {ORIGINS[source]}
        </span>
      ),
    },
    {
      title: "Change",
      untitled: true,
      numeric: true,
      cell: (entry) =>
        mayChange && (
          <Button
            kind="quiet"
            icon={Pencil}
            label={`Change ${entry.key}`}
            onClick={() => setEdited(entry)}
          />
        ),
    },
  ];
  return (
    <Card title="Settings" aside={<FilterBox label="Filter by name" />}>
      <Loaded query={query}>
        {({ entries }) => (
          <Table
            name="settings"
            columns={columns}
            rows={entries.filter((entry) => matches(entry.key))}
            rowKey={(entry) => entry.key}
            sort="Origin"
            empty="No setting matches the filter."
          />
        )}
      </Loaded>
      {edited && <SettingDialog topic={name} entry={edited} onClose={() => setEdited(undefined)} />}
    </Card>
  );
}

function SettingDialog({
  topic,
  entry,
  onClose,
}: {
  topic: string;
  entry: ConfigEntry;
  onClose: () => void;
}) {
  const { key } = entry;
  const [value, setValue] = useState(entry.value);
  const [inherits, setInherits] = useState(false);
  const isDestructive = DESTRUCTIVE.test(key);
  const movesKeys = key === "key.partitioner";
  const startsCompaction =
    key === "cleanup.policy" &&
    !inherits &&
    value.includes("compact") &&
    !entry.value.includes("compact");
  const change = inherits ? { topic, unset: [key] } : { topic, set: { [key]: value.trim() } };
  const preview = useQuery({
    queryKey: ["retention", change],
    queryFn: ({ signal }) => monitoring.previewRetention(change, { signal }),
    enabled:
      /^(retention|remote\.storage)\./.test(key) &&
      (inherits || /^(\d+|(\d[\d.]* ?[a-z]+)+|P\w+|false)$/i.test(value.trim())),
  });
  const lost = preview.data?.topics[0];
  async function save() {
    await visible(metadata.alterConfigs(change));
    return `Changed ${key} of ${topic}.`;
  }
  return (
    <FormDialog
      title={`Change ${key}`}
      action="Save"
      confirm={isDestructive || movesKeys ? topic : undefined}
      submit={save}
      onClose={onClose}
    >
      <p>{entry.documentation}</p>
      <Input
        label="Value"
        hint={settingReading(key, value.trim())}
        required
        disabled={inherits}
        value={value}
        onChange={(event) => setValue(event.target.value)}
      />
      {entry.source === ConfigSource.TOPIC && (
        <label className="check">
          <input type="checkbox" checked={inherits} onChange={() => setInherits(!inherits)} />
          Remove this topic’s value, and use the cluster’s
        </label>
      )}
      {movesKeys && (
        <Notice tone="warning">
          Another hash sends most keys to other partitions, and stored records stay where they are.
          Removing the topic’s value keeps its hash.
        </Notice>
      )}
      {isDestructive && (
        <Notice tone="warning">
          This setting decides which records are kept. Deleted records cannot be restored.
          {!!lost?.recordCount &&
            ` This value deletes ${lost.missingPartitionCount ? "at least" : "about"} ${bytes(lost.sizeBytes)} of records (${counted(lost.recordCount, "offset")}) now.`}
          {!!lost?.missingPartitionCount &&
            ` There is no estimate for ${counted(lost.missingPartitionCount, "partition")}.`}
        </Notice>
      )}
      {startsCompaction && <MaskedKeysNotice topic={topic} />}
    </FormDialog>
  );
}

/** Warns if a mask has replaced different keys with the same text. */
function MaskedKeysNotice({ topic }: { topic: string }) {
  // The test of a drop counts the stored records that match its condition.
  const { data } = usePolicyTest(
    create(PolicySchema, {
      topics: [topic],
      where: MASKED_KEYS,
      action: { case: "drop", value: {} },
    }),
  );
  if (data && !data.affectedLines && data.failures.length === 0) {
    return null;
  }
  return (
    <Notice tone="warning">
      {data?.affectedLines
        ? `A mask has rewritten the keys of ${counted(data.affectedLines, "record")}.`
        : "A mask may have rewritten keys."}{" "}
      Compaction keeps only the last record of those that now have the same key.
    </Notice>
  );
}
