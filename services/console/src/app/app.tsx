/** Decides between the sign-in form and the console. */

import { AclOperation } from "@millstream/v1/security_service_pb";
import { WifiOff } from "lucide-react";
import { useState } from "react";
import { authorization } from "../api/credentials";
import { useCaller, useFailure } from "../api/queries";
import { dismissProgress, progress } from "../api/single_sign_on";
import { useStore } from "../store";
import { withCode } from "../ui/notices";
import { Empty } from "../ui/states";
import { CommandCode } from "./command_code";
import { Shell } from "./shell";
import { SignIn } from "./sign_in";

export function App() {
  const credentials = useStore(authorization);
  const login = useStore(progress);
  if (login.kind === "pending") return <main className="centered" aria-busy />;
  if (login.kind === "for command") return <CommandCode text={login.text} />;
  // A change of user discards everything that the pages hold.
  return <Session key={credentials} hasCredentials={Boolean(credentials)} />;
}

function Session({ hasCredentials }: { hasCredentials: boolean }) {
  const caller = useCaller();
  const { data } = caller;
  const [wantsSignIn, setWantsSignIn] = useState(false);
  const failure = useFailure(caller);
  const hasLoginFailed = useStore(progress).kind === "failed";

  if (failure?.reason === "UNAUTHENTICATED") {
    return <SignIn reason={hasCredentials ? failure.message : undefined} />;
  }
  if (!data) {
    return (
      <main className="centered" aria-busy={!failure}>
        {failure && (
          <Empty icon={WifiOff} title="The console cannot connect">
            <p>{withCode(failure.message)} The console keeps trying.</p>
          </Empty>
        )}
      </main>
    );
  }
  const { identity, permissions } = data;
  const maySignIn = identity.authenticationMode !== "off" && identity.method === "none";
  const seesAnything = [permissions.cluster, permissions.anyTopic].some((one) =>
    one?.operations.includes(AclOperation.DESCRIBE),
  );
  const isShutOut = maySignIn && !seesAnything;
  if (isShutOut || hasLoginFailed || (maySignIn && wantsSignIn)) {
    const cancel = () => {
      setWantsSignIn(false);
      dismissProgress();
    };
    return <SignIn onCancel={isShutOut ? undefined : cancel} />;
  }
  return (
    <Shell
      identity={identity}
      disconnected={Boolean(failure)}
      onSignIn={maySignIn ? () => setWantsSignIn(true) : undefined}
    />
  );
}
