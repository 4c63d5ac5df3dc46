package klamm;

import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.function.Supplier;
import kafka.server.KafkaConfig;
import org.apache.kafka.common.acl.AclBinding;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.common.internals.Plugin;
import org.apache.kafka.common.message.CreateAclsRequestData;
import org.apache.kafka.common.message.DeleteAclsRequestData;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.requests.AbstractRequest;
import org.apache.kafka.common.requests.AbstractResponse;
import org.apache.kafka.common.requests.CreateAclsRequest;
import org.apache.kafka.common.requests.DeleteAclsRequest;
import org.apache.kafka.common.requests.DescribeAclsRequest;
import org.apache.kafka.common.requests.DescribeAclsResponse;
import org.apache.kafka.server.authorizer.AclCreateResult;
import org.apache.kafka.server.authorizer.AclDeleteResult;
import org.apache.kafka.server.authorizer.Authorizer;
import scala.Option;

/** Kafka's tests set up ACLs through a node's authorizer. This one reads and changes them over the protocol. */
public final class RemoteAuthorizer {
    private final KlammCluster cluster;
    private final Supplier<KlammBroker> broker;

    private RemoteAuthorizer(KlammCluster cluster, Supplier<KlammBroker> broker) {
        this.cluster = cluster;
        this.broker = broker;
    }

    /** Returns the authorizer of a node, if its configuration has one. */
    public static Option<Plugin<Authorizer>> plugin(KlammCluster cluster, KafkaConfig config, Supplier<KlammBroker> broker) {
        if (!config.originals().containsKey("authorizer.class.name")) {
            return Option.empty();
        }
        var remote = new RemoteAuthorizer(cluster, broker);
        Authorizer authorizer = new StandIn<>(Authorizer.class)
            .answer("acls", call -> remote.describe(call.getArgument(0)))
            .answer("createAcls", call -> remote.create(call.getArgument(1)))
            .answer("deleteAcls", call -> remote.delete(call.getArgument(1)))
            .build();
        return Option.apply(Plugin.wrapInstance(authorizer, null, "authorizer.class.name"));
    }

    private List<AclBinding> describe(AclBindingFilter filter) {
        DescribeAclsResponse response = ask(new DescribeAclsRequest.Builder(filter).build());
        return DescribeAclsResponse.aclBindings(response.acls());
    }

    private List<?> create(List<AclBinding> acls) {
        var request = new CreateAclsRequestData().setCreations(acls.stream().map(CreateAclsRequest::aclCreation).toList());
        ask(new CreateAclsRequest.Builder(request).build());
        cluster.awaitMetadata();
        return acls.stream().map(acl -> CompletableFuture.completedFuture(AclCreateResult.SUCCESS)).toList();
    }

    private List<?> delete(List<AclBindingFilter> filters) {
        var request = new DeleteAclsRequestData().setFilters(filters.stream().map(DeleteAclsRequest::deleteAclsFilter).toList());
        ask(new DeleteAclsRequest.Builder(request).build());
        cluster.awaitMetadata();
        return filters.stream().map(filter -> CompletableFuture.completedFuture(new AclDeleteResult(List.of()))).toList();
    }

    private <T extends AbstractResponse> T ask(AbstractRequest request) {
        T response = broker.get().ask(request);
        response.errorCounts().keySet().forEach(Errors::maybeThrow);
        return response;
    }
}
