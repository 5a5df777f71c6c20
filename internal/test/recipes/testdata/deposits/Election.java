package bank;

import example.ticketing.Candidate;
import example.ticketing.Ticket;
import example.ticketing.TicketingClient;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.context.ApplicationEventPublisher;
import org.springframework.context.SmartLifecycle;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.event.EventListener;
import org.springframework.stereotype.Component;

/** The manual's beans for leader election. The deposits use their client too. */
@Configuration("electionBeans")
public class Election {
  // EXAMPLE
}

record Progress(String text) { }

/** Its first step lasts until the candidate is stopped. */
@Component
class Scheduler {
  @Autowired ApplicationEventPublisher events;

  void step(Ticket ticket) throws InterruptedException {
    System.out.println("this process leads");
    events.publishEvent(new Progress("step begins"));
    try {
      Thread.sleep(Long.MAX_VALUE);
    } finally {
      Thread.sleep(200); // a stop that does not wait overtakes the next event
      events.publishEvent(new Progress("step ends"));
    }
  }
}

/** Prints the step's events, and its own start and stop. It starts late and stops early, like a web server. */
@Component
class Journal implements SmartLifecycle {
  private volatile boolean running;

  @EventListener
  void print(Progress progress) {
    System.out.println("journal: " + progress.text());
  }

  @Override
  public void start() {
    running = true;
    print(new Progress("started"));
  }

  @Override
  public void stop() {
    running = false;
    print(new Progress("stopped"));
  }

  @Override
  public boolean isRunning() {
    return running;
  }

  @Override
  public int getPhase() {
    return DEFAULT_PHASE - 1;
  }
}
