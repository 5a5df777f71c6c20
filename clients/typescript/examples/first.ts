import { Client } from "ticketing-client";

const client = new Client("127.0.0.1:5225");

await client.hold("nightly-report", async (ticket) => {
  console.log("working under token", ticket.token);
});

await client.close();
