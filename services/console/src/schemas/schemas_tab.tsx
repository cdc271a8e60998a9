/** The schemas of a topic: its subjects, and the versions of the subject in the address. */

import { SchemaCompatibility, type Subject } from "@millstream/v1/schema_service_pb";
import { Fragment } from "react";
import { useFailure, useSettings } from "../api/queries";
import { href, useRoute } from "../route";
import { escaped } from "../text/escapes";
import { count, counted, UNKNOWN } from "../text/numbers";
import { Badge, Card } from "../ui/layout";
import { Loaded, NoAccess } from "../ui/states";
import { type Column, Table } from "../ui/table";
import { isDeleted, isImport, latest, typeName, usualSubject } from "./model/subjects";
import { subjectHref } from "./navigation";
import { useSubjects } from "./queries";
import { OtherSubject, SubjectView } from "./subject_view";
import "../styles/schemas.css";

const REQUIREMENTS = { "value.schema.required": "Values", "key.schema.required": "Keys" };

interface Props {
  topic: string;
  /** The topics whose dead letters this topic receives. */
  sources: readonly string[];
  seesSettings: boolean;
}

export function SchemasTab({ topic, sources, seesSettings }: Props) {
  const query = useSubjects(topic);
  const failure = useFailure(query);
  const wanted = useRoute().params.get("subject");
  if (failure?.reason === "PERMISSION_DENIED") return <NoAccess />;
  const requirements = seesSettings && <Requirements topic={topic} />;
  return (
    <Loaded query={query}>
      {({ subjects, defaultLevel }) => {
        const own = wanted
          ? subjects.find(({ name }) => name === wanted)
          : usualSubject(topic, subjects);
        const imports = subjects.filter((subject) => isImport(topic, subject));
        const columns = columnsOf(own, defaultLevel);
        return (
          <>
            <Card title="Subjects" aside={requirements}>
              {sources.length > 0 && <Sources sources={sources} />}
              {(subjects.length > 0 || !sources.length) && (
                <Table
                  name="subjects"
                  columns={columns}
                  rows={subjects.filter((subject) => !isImport(topic, subject))}
                  rowKey={({ name }) => name}
                  sort="Subject"
                  empty={<NoSchemas topic={topic} />}
                />
              )}
              {imports.length > 0 && (
                <details className="extras imports" open={own && isImport(topic, own)}>
                  <summary>{counted(imports.length, "imported file")}</summary>
                  <Table
                    name="imports"
                    columns={columns}
                    rows={imports}
                    rowKey={({ name }) => name}
                    sort="Subject"
                    empty=""
                  />
                </details>
              )}
            </Card>
            {own && <SubjectView key={own.name} subject={own.name} versions={own.versions} />}
            {wanted && !own && <OtherSubject key={wanted} subject={wanted} />}
          </>
        );
      }}
    </Loaded>
  );
}

function columnsOf(
  current: Subject | undefined,
  defaultLevel: SchemaCompatibility,
): Column<Subject>[] {
  return [
    {
      title: "Subject",
      sortKey: ({ name }) => name,
      cell: (subject) => (
        <span className="links">
          <a className="name" href={subjectHref(subject.name)} aria-current={subject === current}>
            <Name name={subject.name} />
          </a>
          {isDeleted(subject) && <Badge tone="warning">Deleted</Badge>}
        </span>
      ),
    },
    {
      title: "Type",
      minor: true,
      cell({ versions }) {
        const newest = latest(versions);
        return newest && typeName(newest.type);
      },
    },
    {
      title: "Compatibility",
      cell: ({ settings }) => (
        <span className="links">
          <Level level={settings?.compatibility || defaultLevel} />
          {!settings?.compatibility && <span className="muted minor">default</span>}
        </span>
      ),
    },
    {
      title: "Versions",
      numeric: true,
      minor: true,
      sortKey: ({ versions }) => versions.length,
      cell: ({ versions }) => count(versions.length),
    },
  ];
}

/** On a narrow screen, the name breaks after its dots and slashes. */
function Name({ name }: { name: string }) {
  return [...escaped(name).matchAll(/[^./]*[./]|[^./]+/g)].map((part) => (
    <Fragment key={part.index}>
      {part[0]}
      <wbr />
    </Fragment>
  ));
}

/** On a narrow screen, the name breaks after its underscore. */
function Level({ level }: { level: SchemaCompatibility }) {
  const [direction, rest] = (SchemaCompatibility[level] ?? UNKNOWN).split(/(?<=_)/);
  return (
    <span className="compatibility">
      {direction}
      <wbr />
      {rest}
    </span>
  );
}

function Sources({ sources }: { sources: readonly string[] }) {
  return (
    <p className="schema-sources">
      Dead letters keep the schemas of their source. See the schemas of{" "}
      {sources.map((source, at) => (
        <Fragment key={source}>
          {at > 0 && ", "}
          <a href={href("topics", source, { tab: "schemas" })}>{escaped(source)}</a>
        </Fragment>
      ))}
      .
    </p>
  );
}

function NoSchemas({ topic }: { topic: string }) {
  return (
    <p className="no-schemas">
      This topic has no schemas. To add one, produce typed events in Python, use a schema registry
      serializer, or run <code>millstream schema register {topic}-value FILE</code>.
    </p>
  );
}

/** Says whether the topic rejects records without a schema. */
function Requirements({ topic }: { topic: string }) {
  const entries = useSettings(topic).data?.entries;
  return (
    <span className="links">
      {Object.entries(REQUIREMENTS).map(([setting, title]) => {
        const entry = entries?.find(({ key }) => key === setting);
        const isRequired = entry?.value === "true";
        return (
          entry && (
            <Badge key={setting} tone={isRequired ? "accent" : "neutral"}>
              {title}: schema {isRequired ? "required" : "optional"}
            </Badge>
          )
        );
      })}
    </span>
  );
}
