// Compiles only if the generated types are precise: each @ts-expect-error fails when a type degrades to `any`, and each
// assignment fails when it degrades to `unknown`. The spec generates api.ts from a running node.
import createClient from "openapi-fetch";
import type { components, paths } from "./api.js";

const client = createClient<paths>({ baseUrl: "/api/v1" });

export async function daemonSites(): Promise<string[]> {
  const { data, error } = await client.GET("/daemons", { params: { query: { limit: 10 } } });
  if (!data) throw new Error(error?.code);
  const next: string | undefined = data.next;
  const daemons: components["schemas"]["Daemon"][] = data.items;
  const records: number | undefined = daemons[0].workflows[0].records;
  // @ts-expect-error A name is a string.
  const name: number = daemons[0].name;
  return daemons.map((daemon) => `${daemon.labels.site} ${next} ${records} ${name}`);
}

export async function invite(): Promise<string | undefined> {
  // @ts-expect-error `ephemeral` is a boolean.
  await client.POST("/daemons/invitations", { body: { ephemeral: "yes" } });
  const { data } = await client.POST("/daemons/invitations", { body: { uses: 3, ephemeral: true } });
  return data?.token;
}

export async function septumVersion(name: string): Promise<number | undefined> {
  // @ts-expect-error The path parameter is required.
  await client.GET("/septa/{name}");
  const { data } = await client.GET("/septa/{name}", { params: { path: { name } } });
  // @ts-expect-error A septum has no such field.
  void data?.colour;
  return data?.version;
}
