package bank;

import example.ticketing.Options;
import example.ticketing.Ticket;
import example.ticketing.TicketingClient;
import jakarta.persistence.Entity;
import jakarta.persistence.EntityManager;
import jakarta.persistence.FetchType;
import jakarta.persistence.Id;
import jakarta.persistence.ManyToOne;
import jakarta.persistence.Version;
import java.time.Duration;
import java.util.Map;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.data.repository.CrudRepository;
import org.springframework.jdbc.core.namedparam.NamedParameterJdbcTemplate;
import org.springframework.stereotype.Service;
import org.springframework.transaction.annotation.Propagation;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.support.TransactionTemplate;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RestController;

/** The deposit service on Spring Boot and JPA. transactions_test.go describes its routes and variables. */
@SpringBootApplication
@RestController
public class Bank {
  @Autowired EntityManager entities;
  @Autowired AccountRepository accounts;
  @Autowired Deposits deposits;

  public static void main(String[] args) {
    SpringApplication.run(Bank.class, args);
  }

  @PostMapping("/deposit/{id}")
  void deposit(@PathVariable long id) throws InterruptedException {
    deposits.add(logInAndLoad(id).id, 1);
  }

  @PostMapping("/enclosed/{id}")
  @Transactional
  void depositInATransaction(@PathVariable long id) throws InterruptedException {
    deposit(id);
  }

  @GetMapping("/balance/{id}")
  long balance(@PathVariable long id) {
    return logInAndLoad(id).balance;
  }

  private Account logInAndLoad(long id) {
    entities.createNativeQuery("SELECT id FROM login").getSingleResult();
    return accounts.findById(id).orElseThrow();
  }
}

@Entity
class Login {
  @Id long id;
  @ManyToOne(fetch = FetchType.LAZY) Account account;
}

interface AccountRepository extends CrudRepository<Account, Long>, Fence { }

interface Fence {
  void fence(String key, long token);
}

class FenceImpl implements Fence {
  @Autowired NamedParameterJdbcTemplate jdbc;
  @Autowired EntityManager entities;

  @Override
  public void fence(String key, long token) {
    Map<String, Object> values = Map.of("key", key, "token", token);
    String[] statements = System.getenv("FENCE").split(";");
    int last = statements.length - 1;
    for (int i = 0; i < last; i++) {
      jdbc.update(statements[i], values);
    }
    jdbc.queryForObject(statements[last], values, Long.class); // throws if there is no row
    entities.find(Login.class, 1L); // from here on, the transaction gets account 1 as a proxy
  }
}

// EXAMPLE
