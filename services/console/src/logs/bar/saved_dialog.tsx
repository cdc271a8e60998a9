/** Opens, saves and deletes the searches that the cluster stores. */

import type { SavedSearch } from "@millstream/v1/saved_search_service_pb";
import { useMutation, useQuery } from "@tanstack/react-query";
import { Trash2 } from "lucide-react";
import { useState } from "react";
import { useDisplayName } from "../../access/user_name";
import { savedSearches } from "../../api/clients";
import { failureOf } from "../../api/failure";
import { listedRevision } from "../../api/revisions";
import { href, useRoute } from "../../route";
import { escaped } from "../../text/escapes";
import { Button } from "../../ui/button";
import { Dialog } from "../../ui/dialog";
import { Input } from "../../ui/fields";
import { Notice, withCode } from "../../ui/notices";
import { Loaded } from "../../ui/states";
import { toast } from "../../ui/toasts";
import { ALL_TIME, specOf } from "../model/spec";
import { TABS, viewOf, viewParams } from "../model/view";
import { SharingNote } from "./sharing_note";

const NAME_LENGTH_MAX = 100;

function hrefOf({ topics, query, since, until, view }: SavedSearch): string {
  const shown = viewParams(new URLSearchParams(view));
  const list = topics.join(",");
  return href("logs", "", {
    topics: list === "*" ? "" : list,
    q: query,
    since: since || ALL_TIME,
    until,
    ...shown,
  });
}

function description({ topics, query, since, until, view }: SavedSearch): string {
  const range = [since && `since ${since}`, until && `until ${until}`].join(" ").trim();
  const tab = TABS[viewOf(new URLSearchParams(view)).tab];
  return [tab, topics.join(", "), query, range || "all time"].filter(Boolean).join(" · ");
}

export function SavedDialog({ onClose }: { onClose: () => void }) {
  const { params } = useRoute();
  const [typed, setTyped] = useState("");
  const [deleting, setDeleting] = useState<string>();
  const name = typed.trim();
  const displayName = useDisplayName();
  const list = useQuery({
    queryKey: ["saved searches"],
    queryFn: ({ signal }) => savedSearches.listSavedSearches({}, { signal }),
    // A change applies to the revision that the user has seen, so only a change reloads the list.
    refetchInterval: false,
    refetchOnWindowFocus: false,
    gcTime: 0,
  });
  const change = useMutation({
    mutationFn: (write: () => Promise<unknown>) => write(),
    onSettled: () => list.refetch(),
  });
  const failure = change.error && failureOf(change.error);
  const replace = list.data?.searches.some((saved) => saved.name === name && saved.editable);

  async function save() {
    const view = new URLSearchParams(viewParams(params)).toString();
    const revision = listedRevision(list.data?.revisions, name);
    await savedSearches.saveSearch({
      search: { name, ...specOf(params), view },
      replace,
      revision,
    });
    toast(`Saved the search ${escaped(name)}.`);
    onClose();
  }

  function entry(saved: SavedSearch) {
    const revision = listedRevision(list.data?.revisions, saved.name);
    const remove = () => savedSearches.deleteSavedSearch({ name: saved.name, revision });
    const owner = `${displayName(saved.owner)} ${saved.owner}`.trim();
    const isAsked = deleting === saved.name;
    return (
      <li key={saved.name}>
        <div className="described">
          <a href={hrefOf(saved)} title={`Saved by ${escaped(owner)}`} onClick={onClose}>
            {escaped(saved.name)}
          </a>
          <small>{escaped(description(saved))}</small>
        </div>
        {isAsked && (
          <Button kind="danger" disabled={change.isPending} onClick={() => change.mutate(remove)}>
            Delete
          </Button>
        )}
        {saved.editable &&
          (isAsked ? (
            <Button onClick={() => setDeleting(undefined)}>Keep</Button>
          ) : (
            <Button
              kind="quiet"
              icon={Trash2}
              label={`Delete ${escaped(saved.name)}`}
              onClick={() => setDeleting(saved.name)}
            />
          ))}
      </li>
    );
  }

  return (
    <Dialog title="Saved searches" size="wide" onClose={onClose}>
      <form
        className="save-search"
        onSubmit={(event) => {
          event.preventDefault();
          change.mutate(save);
        }}
      >
        <Input
          label="Save the current search as"
          placeholder="Name"
          maxLength={NAME_LENGTH_MAX}
          value={typed}
          onChange={({ target }) => setTyped(target.value)}
        />
        <Button type="submit" kind="primary" disabled={!name || change.isPending}>
          {replace ? "Replace" : "Save"}
        </Button>
      </form>
      <SharingNote topics={specOf(params).topics} />
      {failure && (
        <Notice tone="bad">
          {withCode(failure.message)}
          {failure.indeterminate && " The change may have taken effect."}
        </Notice>
      )}
      <Loaded query={list}>
        {({ searches }) =>
          searches.length ? (
            <ol className="scrolling saved-searches">{searches.map(entry)}</ol>
          ) : (
            <p className="muted">
              There are no saved searches yet. Colleagues who read the same topics can open yours.
            </p>
          )
        }
      </Loaded>
    </Dialog>
  );
}
