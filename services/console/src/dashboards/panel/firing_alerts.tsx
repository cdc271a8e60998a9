/** The rules that fire now or are pending, and those whose state is not known to be good. */

import { AlertState } from "@millstream/v1/alert_service_pb";
import { useAlerts } from "../../alerts/queries";
import { RULE_COLUMNS } from "../../alerts/rule_list";
import { isPending } from "../../alerts/state";
import { href } from "../../route";
import { counted } from "../../text/numbers";
import { Loaded } from "../../ui/states";
import { Table } from "../../ui/table";

const REFRESH_MS = 15_000;

export function FiringAlerts({ name }: { name: string }) {
  return (
    <Loaded query={useAlerts("", { refetchInterval: REFRESH_MS })}>
      {(all) => {
        const urgent = all.filter(
          (alert) => alert.status?.state !== AlertState.OK || isPending(alert),
        );
        if (urgent.length) {
          return (
            <Table
              name={name}
              columns={RULE_COLUMNS.filter(({ minor }) => !minor)}
              rows={urgent}
              rowKey={({ rule }) => rule.name}
              sort="State"
              empty=""
            />
          );
        }
        return (
          <p className="panel-empty">
            {all.length ? (
              `No alert is firing. ${counted(all.length, "rule is", "rules are")} OK.`
            ) : (
              <>
                There are no alert rules that you can see.{" "}
                <a href={href("alerts")}>Create a rule</a> to be notified of errors.
              </>
            )}
          </p>
        );
      }}
    </Loaded>
  );
}
