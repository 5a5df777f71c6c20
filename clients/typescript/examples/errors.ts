import { Client, NotExecutedError, WaitTimeoutError } from "ticketing-client";

const client = new Client("127.0.0.1:5225");

try {
  await client.hold("nightly-report", { waitMs: 0 }, () => {
    console.log("this host writes the report");
  });
} catch (error) {
  if (error instanceof WaitTimeoutError) console.log("another host is writing it");
  else if (error instanceof NotExecutedError) console.log("no lock server:", error.message);
  else throw error;
}
