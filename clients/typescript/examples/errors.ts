import { Client, WaitTimeoutError } from "ticketing-client";

const client = new Client("127.0.0.1:5225");

let began = false;
try {
  await client.hold("nightly-report", { waitMs: 0 }, async () => {
    began = true;
    console.log("this host writes the report");
  });
} catch (error) {
  if (began || !(error instanceof WaitTimeoutError)) throw error;
  console.log("another host is writing it");
}
