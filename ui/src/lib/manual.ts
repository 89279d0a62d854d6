/** The base URL of the manual, as in the `runbook_url` of the shipped alerts. */
export const MANUAL = "https://sarsen.dev/docs/";
