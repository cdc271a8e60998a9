/** Warns that a new local user can lock a colleague out of single sign-on. */

import { useOffersSingleSignOn } from "../api/single_sign_on";
import { Notice } from "../ui/notices";

/** The broker rejects the names of people who have logged in, but cannot know the others. */
export function AddressWarning({ name }: { name: string }) {
  if (!useOffersSingleSignOn() || !name.includes("@")) return null;
  return (
    <Notice tone="warning">
      With a token or a password, <code>{name}</code> cannot use single sign-on. Give a colleague’s
      script its own name.
    </Notice>
  );
}
