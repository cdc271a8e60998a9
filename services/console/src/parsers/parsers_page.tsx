/** The parsers of the topics that the user may see. */

import type { Parser, StoredParser } from "@millstream/v1/parser_service_pb";
import { AclOperation } from "@millstream/v1/security_service_pb";
import { useQuery } from "@tanstack/react-query";
import { Pencil, Plus, Trash2 } from "lucide-react";
import { type ReactNode, useState } from "react";
import { UserName } from "../access/user_name";
import { parsers } from "../api/clients";
import { useMay } from "../api/permissions";
import { href } from "../route";
import { escaped, oneLine } from "../text/escapes";
import { counted } from "../text/numbers";
import { ago } from "../text/times";
import { Button } from "../ui/button";
import { Card, Page } from "../ui/layout";
import { Loaded } from "../ui/states";
import { type Column, Table } from "../ui/table";
import { notationOf } from "./model/notations";
import { DeleteDialog, EditDialog } from "./parser_dialogs";

type Row = StoredParser & { parser: Parser };

const FORMAT_LENGTH_MAX = 300;
const ACTIONS = [
  { verb: "Edit", icon: Pencil, Dialog: EditDialog },
  { verb: "Delete", icon: Trash2, Dialog: DeleteDialog },
];
const COLUMNS: Column<Row>[] = [
  {
    title: "Name",
    cell: ({ parser: { name, topics, where } }) => (
      <span className="described">
        <a className="name" href={href("logs", "", { topics: topics.join(","), q: where })}>
          {name}
        </a>
        <small>{escaped(`${where || "All lines"} in ${topics.join(", ")}`)}</small>
      </span>
    ),
    sortKey: ({ parser }) => parser.name,
  },
  {
    title: "Format",
    cell: ({ parser, fields }) => (
      <span className="described stored-format">
        <code>{oneLine(parser.format, FORMAT_LENGTH_MAX)}</code>
        <small className="minor">
          {notationOf(parser.syntax)?.title} · {escaped(fields.join(", "))}
        </small>
      </span>
    ),
  },
  {
    title: "Changed",
    cell: ({ updatedMs, updatedBy }) => (
      <span className="described">
        {ago(updatedMs)}
        <small>
          <UserName user={updatedBy.replace(/^User:/, "")} />
        </small>
      </span>
    ),
    sortKey: ({ updatedMs }) => updatedMs,
    minor: true,
  },
];

export function ParsersPage() {
  const query = useQuery({
    queryKey: ["parsers"],
    queryFn: async ({ signal }) => (await parsers.listParsers({}, { signal })).parsers as Row[],
  });
  const [dialog, setDialog] = useState<ReactNode>();
  const close = () => setDialog(undefined);
  const actions: Column<Row> = {
    title: "Actions",
    cell: ({ parser, revision, editable }) =>
      editable &&
      ACTIONS.map(({ verb, icon, Dialog }) => (
        <Button
          key={verb}
          kind="quiet"
          icon={icon}
          label={`${verb} ${parser.name}`}
          onClick={() => setDialog(<Dialog parser={parser} revision={revision} onClose={close} />)}
        />
      )),
    numeric: true,
    untitled: true,
  };
  const create = useMay("anyTopic")(AclOperation.ALTER) && (
    <Button kind="primary" icon={Plus} onClick={() => setDialog(<EditDialog onClose={close} />)}>
      Create a parser
    </Button>
  );
  return (
    <Page title="Parsers" actions={create}>
      <Loaded query={query}>
        {(rows) => (
          <Card title={counted(rows.length, "parser")}>
            <Table
              name="parsers"
              columns={[...COLUMNS, actions]}
              rows={rows}
              rowKey={({ parser }) => parser.name}
              empty="A parser finds the fields of your own log format. To start from a line, expand it on the Logs page, and click Extract fields."
            />
          </Card>
        )}
      </Loaded>
      {dialog}
    </Page>
  );
}
