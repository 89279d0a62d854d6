// The signed-in user and their roles.

import { type ComponentChildren, createContext } from "preact";
import { useContext, useState } from "preact/hooks";
import { api } from "../api/client";
import { useAction, useLoad } from "../api/hooks";
import type { User } from "../api/types";
import { Dialog } from "../parts/Dialog";
import { Failure } from "../parts/Notice";
import { POLL_MS } from "./status";

/** Whether to offer actions that need the role `admin`. The node checks the role regardless. */
export const IsAdmin = createContext(false);

export function AdminOnly({ children }: { children: ComponentChildren }) {
  return useContext(IsAdmin) ? <>{children}</> : null;
}

export function useUser() {
  const { data: user, error } = useLoad(api.user, [], 5 * POLL_MS);
  // Behind a load balancer, an older node may respond, which does not report roles.
  return { user, isAdmin: user ? user.roles.includes("admin") : !!error, isKnown: !!(user ?? error) };
}

/** Shows the user's name and roles, unless the node lets anonymous clients do everything. */
export function UserButton({ user: { name, roles, namespaces } }: { user: User }) {
  const [open, setOpen] = useState(false);
  const action = useAction(() => location.reload());
  const isAdmin = roles.includes("admin");
  if (isAdmin && name === null) return null;
  const role = isAdmin ? "admin" : roles.join(", ");
  const signIn = (
    <button class="primary" disabled={action.busy} onClick={() => action.run(api.signIn)}>
      Sign in as admin
    </button>
  );
  return (
    <>
      <button class="quiet user" onClick={() => setOpen(true)}>
        {name === role ? (
          name
        ) : (
          <>
            <bdi>{name ?? "Anonymous"}</bdi> · {role}
          </>
        )}
      </button>
      {open && (
        <Dialog
          title={name === null ? "Not signed in" : `Signed in as ${name}`}
          onClose={() => setOpen(false)}
          action={!isAdmin && signIn}
        >
          <p>
            You have the {isAdmin || roles.length === 1 ? "role" : "roles"} <code>{role}</code>
            {namespaces && ` in ${namespaces.join(", ")}`}.{" "}
            {isAdmin && namespaces
              ? "You can stop queries there."
              : isAdmin
                ? "You can change nodes, jobs and settings, and stop queries."
                : "The controls that change nodes, jobs and settings or stop queries are hidden."}
          </p>
          {name !== null && <small>To sign out, close the browser.</small>}
          <Failure error={action.error} />
        </Dialog>
      )}
    </>
  );
}
